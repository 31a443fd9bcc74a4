// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestFreshStack is a new user's first minute: the commands in the compose file's header start it, and no node logs a
// warning. A replaced member finds its replication slot, and a password changed only in the file is reported.
func TestFreshStack(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	ctx := harness.Deadline(t, 5*time.Minute)
	root := t.TempDir()
	dir := filepath.Join(root, "compose")
	text, err := os.ReadFile("compose/docker-compose.yml")
	if err != nil {
		t.Fatal(err)
	}
	var commands []string
	for line := range strings.Lines(string(text)) {
		if c, ok := strings.CutPrefix(line, "#   "); ok {
			commands = append(commands, strings.TrimSpace(c))
		}
	}
	if len(commands) != 2 || commands[1] != "docker compose up -d" {
		t.Fatalf("the head of the compose file shows the commands %q", commands)
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	runIn(ctx, t, dir, strings.Replace(commands[0], "pgquorum:18", harness.Image(), 1))
	before, err := os.ReadFile(filepath.Join(dir, ".secrets", "pgquorum_secret"))
	if err != nil {
		t.Fatal(err)
	}
	slot := harness.Reserve(t)
	s, err := stack.New(ctx, stack.Options{Project: slot.Name, Root: root, Image: harness.Image(), Port: slot.Port})
	if err != nil {
		t.Fatal(err)
	}
	if after, err := os.ReadFile(filepath.Join(dir, ".secrets", "pgquorum_secret")); err != nil || string(after) != string(before) {
		t.Fatalf("the test made a secret that the commands had to make: %v", err)
	}
	tc := &harness.Cluster{Stack: s, Slot: slot, T: t, Ctx: ctx, Image: harness.Image()}
	tc.DiscardAfterTest()
	tc.Must(s.Up(ctx, stack.Gateway)) // as an application does that depends on it: the nodes come along
	tc.AwaitRedundancy()
	waitGatewayHealthy(tc)
	tc.CheckNoWarnings()
	checkShortStartupLog(tc)

	tc.Must(tc.Wipe(ctx, "pg3"))
	tc.Must(os.WriteFile(filepath.Join(dir, ".secrets", "postgres_password"), []byte("changed later\n"), 0o600))
	tc.Must(tc.Up(ctx, "pg3"))
	tc.AwaitRedundancy()
	if strings.Contains(tc.Logs(ctx), "does not exist") {
		t.Error("a new member was sent to a replication slot that was not there yet")
	}
	if _, err := tc.Exec(ctx, "pg3", "pgquorum switchover pg3"); err != nil {
		t.Fatal(err)
	}
	harness.WaitLog(t, tc.ContainerOf("pg3"), "pg3 is the new primary: pg1 handed over", 1)
	harness.WaitLog(t, tc.ContainerOf("pg3"), "POSTGRES_PASSWORD is not the password of user postgres", 1)
	if strings.Contains(tc.Logs(ctx), "changed later") {
		t.Error("the log shows a password")
	}
}

// waitGatewayHealthy waits until an application with depends_on would start, and logs in through the gateway.
func waitGatewayHealthy(tc *harness.Cluster) {
	tc.T.Helper()
	g := tc.ContainerOf(stack.Gateway)
	tc.Must(docker.Wait(harness.Deadline(tc.T, harness.HangTimeout), "the gateway to be healthy", func(ctx context.Context) error {
		res, err := docker.Command(ctx, "inspect", "--format", "{{.State.Health.Status}}", g.ID)
		if got := strings.TrimSpace(res.Stdout); err == nil && got != "healthy" {
			err = errors.New("it is " + got)
		}
		return err
	}))
	tc.Must(tc.CheckPassword(harness.Deadline(tc.T, harness.HangTimeout)))
}

func runIn(ctx context.Context, t *testing.T, dir, line string) {
	t.Helper()
	cmd := exec.CommandContext(ctx, "sh", "-c", line)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", line, err, out)
	}
}

// ownLogLine matches a log line of pgquorum, as opposed to Postgres.
var ownLogLine = regexp.MustCompile(`\d (DBG|INF|WRN|ERR) `)

// checkShortStartupLog fails the test if a node logs more than ten lines for a bootstrap.
func checkShortStartupLog(tc *harness.Cluster) {
	tc.T.Helper()
	for _, n := range []string{"pg1", "pg2", "pg3"} {
		var lines []string
		res, err := tc.ContainerOf(n).Logs(tc.Ctx)
		tc.Must(err)
		for line := range strings.Lines(res) {
			if ownLogLine.MatchString(line) {
				lines = append(lines, line)
			}
		}
		if len(lines) == 0 || len(lines) > 11 {
			tc.T.Errorf("%s logs %d lines for a bootstrap:\n%s", n, len(lines), strings.Join(lines, ""))
		}
	}
}

// TestOneHost: the commands of docs/guides/layouts.md#one-machine start a cluster and fail it over, with nothing but Docker and the image.
func TestOneHost(t *testing.T) {
	env := append(harness.Reserve(t).PortEnv(), "PGQUORUM_IMAGE="+harness.Image())
	p := harness.NewDocShell(t, env)
	compose := func(ctx context.Context, args string) (docker.Result, error) {
		return docker.RunIn(ctx, p.Dir, env, "bash", "-c", "docker compose "+args)
	}
	defer func() {
		if _, err := compose(context.WithoutCancel(t.Context()), "down -v -t 5"); err != nil {
			t.Error(err)
		}
	}()
	began := time.Now()
	p.Run("one-host-start")
	err := docker.Wait(harness.Deadline(t, harness.HangTimeout), "three nodes that replicate", func(ctx context.Context) error {
		res, err := compose(ctx, "exec -T pg1 pgquorum status")
		if err == nil && !strings.Contains(res.Stdout, "redundant yes") {
			err = fmt.Errorf("the status is\n%s%s", res.Stdout, res.Stderr)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("a cluster after %s", time.Since(began).Round(time.Millisecond))
	status := p.Run("one-host-status")
	primary := regexp.MustCompile(`(?m)^primary +(pg\d)`).FindStringSubmatch(status)
	if primary == nil {
		t.Fatalf("the status names no primary:\n%s", status)
	}
	original, moved := p.Dir, filepath.Join(t.TempDir(), "renamed")
	if err := os.Rename(p.Dir, moved); err != nil {
		t.Fatal(err)
	}
	p.Dir = moved
	if _, err := compose(t.Context(), "exec -T pg1 pgquorum status"); err != nil {
		t.Errorf("Compose does not find the cluster after the directory was renamed: %v", err)
	}
	for _, name := range []string{"pgquorum_gateway_key", "pgquorum_secret", "postgres_password"} {
		f, err := os.Stat(filepath.Join(p.Dir, ".secrets", name))
		if err != nil || f.Mode() != fs.FileMode(0o600) {
			t.Errorf("%s: %v %v", name, f, err)
		}
	}

	if err := os.Rename(moved, original); err != nil { // or Compose recreates every container, for the secrets' new paths
		t.Fatal(err)
	}
	p.Dir = original
	p.Run("one-host-write")
	p.Run("one-host-kill", "pg1", primary[1])
	if output := p.Run("one-host-read"); !strings.Contains(output, "still here") {
		t.Errorf("after the failover, the query returns\n%s", output)
	}
	output := p.Run("one-host-explain", "pg2", harness.OtherHosts(primary[1])[0])
	if !regexp.MustCompile(`(?m)^before +` + primary[1]).MatchString(output) {
		t.Errorf("the failover from %s is explained as\n%s", primary[1], output)
	}
	p.Run("one-host-rejoin")
	checkCleanUp(p)
}

// checkCleanUp ends the guide for one host.
func checkCleanUp(p *harness.DocShell) {
	p.RunScript("find the volumes", `export VOLUMES="$(docker inspect -f '{{range .Mounts}}{{.Name}} {{end}}' $(docker compose ps -q))"`)
	volumes := func() int {
		return len(strings.Fields(p.RunScript("list the volumes", `docker volume ls -q | grep -Fx "$(printf '%s\n' $VOLUMES)" || true`)))
	}
	before := volumes()
	p.Run("one-host-delete")
	if left := volumes(); before < 3 || left != 0 {
		p.T.Errorf("%d of %d volumes are left", left, before)
	}
}
