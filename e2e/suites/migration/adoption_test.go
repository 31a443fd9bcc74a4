// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// waitOldRows waits until a container serves the rows of the old server.
func waitOldRows(t *testing.T, c docker.Container) {
	t.Helper()
	err := docker.Wait(harness.Deadline(t, harness.HangTimeout), "the rows of before", func(ctx context.Context) error {
		res, err := c.Exec(ctx, "psql", "-U", "postgres", "-h", "127.0.0.1", "-Atc", "select count(*) from customers")
		if err == nil && res.Stdout != "1000\n" {
			err = fmt.Errorf("psql exits with code %d: %s", res.Code, res.Stdout+res.Stderr)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// retrySwitchover makes a node the primary, as soon as it can be.
func retrySwitchover(t *testing.T, c docker.Container, name string) {
	t.Helper()
	if err := docker.Wait(harness.Deadline(t, harness.HangTimeout), name+" to take over", func(ctx context.Context) error {
		res, err := c.Exec(ctx, "pgquorum", "switchover", name)
		if err == nil && res.Code != 0 && !strings.Contains(res.Stderr, "is the primary already") {
			err = errors.New(res.Stdout + res.Stderr)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
}

// listVolume lists every file on a volume with its size and mtime, to detect any change.
func listVolume(t *testing.T, volume string) string {
	t.Helper()
	res := harness.RunContainer(t, []string{"-v", volume + ":/v:ro", "--entrypoint", "find"}, "/v", "-printf", "%P %Y %s %T@\n")
	if res.Code != 0 || strings.Count(res.Stdout, "\n") < 100 {
		t.Fatalf("list the volume: %+v", res)
	}
	return res.Stdout
}

// TestOldData turns one container into three nodes without changing its volume line. The nodes touch nothing until
// PGQUORUM_ADOPT=yes. Afterwards the official image can still read the data, and an image of another major version
// reports it.
func TestOldData(t *testing.T) {
	needs.Declare(t, needs.Long)
	const line = ":/var/lib/postgresql/data"
	old, net := harness.NewVolume(t), harness.NewNetwork(t)
	auth := []string{"-e", "POSTGRES_HOST_AUTH_METHOD=trust"}
	plain := func(flags ...string) docker.Container {
		return harness.StartContainer(t, docker.Options{Name: harness.UniqueName(t), Image: harness.OfficialImage(t, "17"), Flags: append(append(flags, "-v", old+line), auth...)})
	}
	node := func(image, host, volume string, flags ...string) docker.Container {
		flags = append(append(flags, "--network", net, "--network-alias", host, "-v", volume, "-e", "PGQUORUM_ALLOW_EPHEMERAL="), auth...)
		return harness.StartContainer(t, docker.Options{Name: harness.UniqueName(t), Image: image, Flags: harness.MemberFlags(host, "pg1,pg2,pg3", flags...)})
	}
	stop := func(c docker.Container) {
		t.Helper()
		if _, err := c.Stop(harness.Deadline(t, harness.HangTimeout), 30*time.Second); err != nil {
			t.Fatal(err)
		}
	}
	before := plain()
	if err := docker.Wait(harness.Deadline(t, harness.HangTimeout), "the old server to keep rows", func(ctx context.Context) error {
		res, err := before.Exec(ctx, "psql", "-U", "postgres", "-h", "127.0.0.1", "-c", "create table customers as select generate_series(1, 1000)")
		if err == nil && res.Code != 0 {
			err = fmt.Errorf("psql: %s", res.Stderr)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	stop(before)
	untouched := listVolume(t, old)

	// The data is not on the node that would bootstrap a new cluster.
	const found = "waiting for pg2: there is data of Postgres 17 in /var/lib/postgresql/data: "
	image := harness.ImageOf(t, "17")
	first, third := node(image, "pg1", harness.NewVolume(t)+":/var/lib/postgresql"), node(image, "pg3", harness.NewVolume(t)+line)
	second := node(image, "pg2", old+line)
	for _, c := range []docker.Container{first, second} {
		harness.WaitReportsWaiting(t, c, harness.WaitingNode{Host: "a node", Status: []string{found + "set PGQUORUM_ADOPT=yes"}, Log: []string{found + "set PGQUORUM_ADOPT=yes"}})
	}
	if now := listVolume(t, old); now != untouched {
		t.Fatalf("the volume was touched; before\n%s\nnow\n%s", untouched, now)
	}
	stop(second)

	second = node(image, "pg2", old+line, "-e", "PGQUORUM_ADOPT=yes")
	for _, c := range []docker.Container{second, first, third} {
		waitOldRows(t, c)
	}
	stop(second)
	second = node(image, "pg2", old+":/var/lib/postgresql") // as other nodes have it
	retrySwitchover(t, second, "pg2")
	waitOldRows(t, second)
	for _, c := range []docker.Container{second, first, third} {
		stop(c)
	}

	back := plain("-e", "PGDATA=/var/lib/postgresql/data/17/docker")
	waitOldRows(t, back)
	stop(back)

	// With the binaries that the node may have saved by now, a newer image would go on running the old version.
	deleted := harness.RunContainer(t, []string{"-v", old + ":/v", "--entrypoint", "find"}, "/v", "-path", "*/pgquorum/kit*", "-delete")
	if deleted.Code != 0 {
		t.Fatalf("delete the saved binaries: %+v", deleted)
	}
	untouched = listVolume(t, old)
	newer := node(harness.ImageOf(t, "18"), "pg2", old+line)
	harness.WaitLog(t, newer, "data of Postgres 17 in /var/lib/postgresql/data/17/docker: this image has Postgres 18, "+
		"and the binaries of 17 are not on the volume: start the image of 17 for some minutes", 1)
	if now := listVolume(t, old); now != untouched {
		t.Fatalf("an image of another major touched the volume; before\n%s\nnow\n%s", untouched, now)
	}
}
