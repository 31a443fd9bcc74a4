// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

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
	Password  = "correct horse"
	ReadyLine = "database system is ready to accept connections"
	// OwnLabel marks everything that a test made, so that a crashed run can be cleaned up after.
	OwnLabel = "io.pgquorum.e2e"
)

// HangTimeout ends a wait for something that will not happen. It is no measure of speed: see ReportTime.
const HangTimeout = 3 * time.Minute

// Deadline returns a context for one step of a test. Exceeding it fails the step.
func Deadline(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(testContext(t), d)
	t.Cleanup(cancel)
	return ctx
}

// UniqueName is a name that no other test has.
func UniqueName(t *testing.T) string {
	t.Helper()
	name := strings.ToLower(strings.NewReplacer("/", "-", "_", "-", " ", "-", ":", "-").Replace(t.Name()))
	return "e2e-" + name + "-" + strings.ToLower(rand.Text()[:6])
}

// StartContainer runs a container, removes it after the test, and prints its log if the test failed.
func StartContainer(t *testing.T, o docker.Options) docker.Container {
	t.Helper()
	if o.Image == "" {
		o.Image = Image()
	}
	if o.Name == "" {
		o.Name = UniqueName(t)
	}
	o.Label = OwnLabel
	c, err := docker.Start(Deadline(t, HangTimeout), o)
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

// StartServer runs a single server with a password and a published port, and waits until it serves.
func StartServer(t *testing.T, o docker.Options) docker.Container {
	t.Helper()
	o.Env = append([]string{"POSTGRES_PASSWORD=" + Password}, o.Env...)
	o.Flags = append([]string{"-p", "127.0.0.1::5432"}, o.Flags...)
	c := StartContainer(t, o)
	WaitServing(t, c)
	return c
}

// WaitServing waits until a client from outside can log in. It fails at once if the container has exited.
func WaitServing(t *testing.T, c docker.Container) {
	t.Helper()
	ctx, cancel := context.WithCancelCause(Deadline(t, HangTimeout))
	defer cancel(nil)
	err := docker.Wait(ctx, "the server to serve", func(ctx context.Context) error {
		s, err := c.State(ctx)
		if err == nil && !s.Running {
			err = fmt.Errorf("the container exited with code %d", s.ExitCode)
			cancel(err)
			return err
		}
		conn, err := Connect(ctx, c)
		if err != nil {
			return err
		}
		return conn.Close(ctx)
	})
	if err != nil {
		t.Fatal(err)
	}
}

// NewVolume creates a named volume that is removed after the test.
func NewVolume(t *testing.T) string {
	t.Helper()
	name := UniqueName(t)
	if _, err := docker.Command(Deadline(t, HangTimeout), "volume", "create", "--label", OwnLabel, name); err != nil {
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

// RunContainer runs a container in the foreground and returns what it printed.
func RunContainer(t *testing.T, flags []string, args ...string) docker.Result {
	t.Helper()
	line := slices.Concat([]string{"run", "--rm", "--label", OwnLabel}, flags, []string{Image()}, args)
	res, _ := docker.Command(Deadline(t, HangTimeout), line...)
	return res
}

// NewNetwork creates a network that is removed after the test.
func NewNetwork(t *testing.T, flags ...string) string {
	t.Helper()
	name := UniqueName(t)
	if _, err := docker.Command(Deadline(t, HangTimeout), append([]string{"network", "create", "--label", OwnLabel, name}, flags...)...); err != nil {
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

// MemberFlags returns the docker run flags of a correctly configured member. A later -e of the same name wins. No
// volume is needed.
func MemberFlags(host, peers string, flags ...string) []string {
	return append([]string{
		"-h", host, "-e", "POSTGRES_PASSWORD=x", "-e", "PGQUORUM_PEERS=" + peers, "-e", "PGQUORUM_SECRET=" + ASecret,
		"-e", "PGQUORUM_ALLOW_EPHEMERAL=yes",
	}, flags...)
}

const (
	ASecret       = "6b1f0c9e7a3d5824f6e0b7c1d2a39485"
	AnotherSecret = "f6e0b7c1d2a394856b1f0c9e7a3d5824"
)

// StartOneNodeCluster starts a cluster of one node and waits until it serves.
func StartOneNodeCluster(t *testing.T, flags ...string) docker.Container {
	t.Helper()
	flags = append([]string{"-p", "127.0.0.1::5432", "-e", "POSTGRES_PASSWORD=" + Password}, flags...)
	c := StartContainer(t, docker.Options{Name: UniqueName(t), Flags: MemberFlags("pg1", "pg1", append(flags, "-v", NewVolume(t)+":/var/lib/postgresql")...)})
	WaitServing(t, c)
	return c
}

// WaitLocalLogin waits until a client inside the container can log in.
func WaitLocalLogin(t *testing.T, c docker.Container) {
	t.Helper()
	if err := docker.Wait(Deadline(t, HangTimeout), "the server to serve", func(ctx context.Context) error {
		res, err := c.Exec(ctx, "psql", "-XAtqU", "postgres", "-c", "create table if not exists up ()")
		if err == nil && res.Code != 0 {
			err = errors.New(res.Stderr)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
}
