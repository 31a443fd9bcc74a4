// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

const (
	password  = "correct horse"
	readyLine = "database system is ready to accept connections"
	// ownLabel marks everything that a test made, so that a crashed run can be cleaned up after.
	ownLabel = "io.pgquorum.e2e"
)

// deadline returns a context for one step of a test. Exceeding it fails the step.
func deadline(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// uniqueName is a name that no other test has.
func uniqueName(t *testing.T) string {
	t.Helper()
	name := strings.ToLower(strings.NewReplacer("/", "-", "_", "-", " ", "-").Replace(t.Name()))
	return "e2e-" + name + "-" + strings.ToLower(rand.Text()[:6])
}

// startContainer runs a container, removes it after the test, and prints its log if the test failed.
func startContainer(t *testing.T, o docker.Options) docker.Container {
	t.Helper()
	if o.Image == "" {
		o.Image = image()
	}
	if o.Name == "" {
		o.Name = uniqueName(t)
	}
	o.Label = ownLabel
	c, err := docker.Start(deadline(t, time.Minute), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		// The test's own context is over by now.
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if t.Failed() {
			log, err := c.Logs(ctx)
			t.Logf("log of %s (%v):\n%s", o.Name, err, log)
		}
		if err := c.Remove(ctx); err != nil {
			t.Errorf("clean up: %v", err)
		}
	})
	return c
}

// startServer runs a single server with a password and a published port, and waits until it serves.
func startServer(t *testing.T, o docker.Options) docker.Container {
	t.Helper()
	o.Env = append([]string{"POSTGRES_PASSWORD=" + password}, o.Env...)
	o.Flags = append([]string{"-p", "127.0.0.1::5432"}, o.Flags...)
	c := startContainer(t, o)
	waitServing(t, c)
	return c
}

// waitServing waits until a client from outside can log in. It fails at once if the container has exited.
func waitServing(t *testing.T, c docker.Container) {
	t.Helper()
	ctx, cancel := context.WithCancelCause(deadline(t, time.Minute))
	defer cancel(nil)
	err := docker.Wait(ctx, "the server to serve", func(ctx context.Context) error {
		s, err := c.State(ctx)
		if err == nil && !s.Running {
			err = fmt.Errorf("the container exited with code %d", s.ExitCode)
			cancel(err)
			return err
		}
		conn, err := connect(ctx, c)
		if err != nil {
			return err
		}
		return conn.Close(ctx)
	})
	if err != nil {
		t.Fatal(err)
	}
}

// newVolume creates a named volume that is removed after the test.
func newVolume(t *testing.T) string {
	t.Helper()
	name := uniqueName(t)
	if _, err := docker.Command(deadline(t, 10*time.Second), "volume", "create", "--label", ownLabel, name); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if _, err := docker.Command(ctx, "volume", "rm", "-f", name); err != nil {
			t.Errorf("clean up: %v", err)
		}
	})
	return name
}

// runContainer runs a container in the foreground and returns what it printed.
func runContainer(t *testing.T, flags []string, args ...string) docker.Result {
	t.Helper()
	line := slices.Concat([]string{"run", "--rm", "--label", ownLabel}, flags, []string{image()}, args)
	res, _ := docker.Command(deadline(t, 30*time.Second), line...)
	return res
}

// newNetwork creates a network that is removed after the test.
func newNetwork(t *testing.T) string {
	t.Helper()
	name := uniqueName(t)
	if _, err := docker.Command(deadline(t, 20*time.Second), "network", "create", "--label", ownLabel, name); err != nil {
		t.Fatal(err)
	}
	// Created before the containers, so removed after them.
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if _, err := docker.Command(ctx, "network", "rm", name); err != nil {
			t.Errorf("clean up: %v", err)
		}
	})
	return name
}

// memberFlags returns the docker run flags of a correctly configured member. A later -e of the same name wins. No
// volume is needed.
func memberFlags(host, peers string, flags ...string) []string {
	return append([]string{
		"-h", host, "-e", "POSTGRES_PASSWORD=x", "-e", "PGQUORUM_PEERS=" + peers, "-e", "PGQUORUM_SECRET=" + aSecret,
		"-e", "PGQUORUM_ALLOW_EPHEMERAL=yes",
	}, flags...)
}

const (
	aSecret       = "6b1f0c9e7a3d5824f6e0b7c1d2a39485"
	anotherSecret = "f6e0b7c1d2a394856b1f0c9e7a3d5824"
)

// startOneNodeCluster starts a cluster of one node and waits until it serves.
func startOneNodeCluster(t *testing.T, flags ...string) docker.Container {
	t.Helper()
	flags = append([]string{"-p", "127.0.0.1::5432", "-e", "POSTGRES_PASSWORD=" + password}, flags...)
	c := startContainer(t, docker.Options{Name: uniqueName(t), Flags: memberFlags("pg1", "pg1", append(flags, "-v", newVolume(t)+":/var/lib/postgresql")...)})
	waitServing(t, c)
	return c
}

// waitLocalLogin waits until a client inside the container can log in.
func waitLocalLogin(t *testing.T, c docker.Container) {
	t.Helper()
	if err := docker.Wait(deadline(t, time.Minute), "the server to serve", func(ctx context.Context) error {
		res, err := c.Exec(ctx, "psql", "-XAtqU", "postgres", "-c", "create table if not exists up ()")
		if err == nil && res.Code != 0 {
			err = errors.New(res.Stderr)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
}
