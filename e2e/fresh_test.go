// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// alarming is what makes somebody look twice at a line: our own levels, and those of Postgres.
var alarming = regexp.MustCompile(`\b(WRN|ERR|WARNING|ERROR|FATAL|PANIC)\b`)

// normal finds the first column of the table in docs/bad-input.md that lists the alarming lines of a healthy start.
var normal = regexp.MustCompile("(?m)^\\| `([^`]+)` \\|")

// TestFreshStack is the first minute of somebody who has the image and nothing else: the commands at
// the head of the compose file start it, and no node complains. A member that is replaced finds its replication slot,
// and a password that was changed in the file alone is said to be another one.
func TestFreshStack(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	root := t.TempDir()
	dir := filepath.Join(root, "compose")
	text, err := os.ReadFile("../compose/docker-compose.yml")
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
	runIn(ctx, t, dir, strings.Replace(commands[0], "pgquorum:18", image(), 1))
	before, err := os.ReadFile(filepath.Join(dir, ".secrets", "pgquorum_secret"))
	if err != nil {
		t.Fatal(err)
	}
	s, err := stack.New(ctx, stack.Options{Project: "pgq-fresh", Root: root, Image: image(), Port: 25381})
	if err != nil {
		t.Fatal(err)
	}
	if after, err := os.ReadFile(filepath.Join(dir, ".secrets", "pgquorum_secret")); err != nil || string(after) != string(before) {
		t.Fatalf("the test made a secret that the commands had to make: %v", err)
	}
	w := &world{Stack: s, t: t, ctx: ctx, image: image()}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(s.Logs(context.Background()))
		}
		if err := s.Discard(context.Background()); err != nil {
			t.Error(err)
		}
	})
	w.must(s.Down(ctx, true))
	w.must(s.Up(ctx, stack.Gateway)) // as an application does that depends on it: the nodes come along
	w.redundant(90 * time.Second)
	w.oneAddress()
	w.calm()
	w.brief()

	w.must(w.Wipe(ctx, "pg3"))
	w.must(os.WriteFile(filepath.Join(dir, ".secrets", "postgres_password"), []byte("changed later\n"), 0o600))
	w.must(w.Up(ctx, "pg3"))
	w.redundant(60 * time.Second)
	if strings.Contains(w.Logs(ctx), "does not exist") {
		t.Error("a new member was sent to a replication slot that was not there yet")
	}
	if _, err := w.exec(ctx, "pg3", "pgquorum switchover pg3"); err != nil {
		t.Fatal(err)
	}
	waitLog(t, w.container("pg3"), "pg3 is the new primary: pg1 handed over", 1)
	waitLog(t, w.container("pg3"), "POSTGRES_PASSWORD is not the password of user postgres", 1)
	if strings.Contains(w.Logs(ctx), "changed later") {
		t.Error("the log shows a password")
	}
}

// oneAddress waits until an application that depends on the gateway would start, and logs in there.
func (w *world) oneAddress() {
	w.t.Helper()
	g := w.container(stack.Gateway)
	w.must(docker.Wait(deadline(w.t, 30*time.Second), "the gateway to be healthy", func(ctx context.Context) error {
		res, err := docker.Command(ctx, "inspect", "--format", "{{.State.Health.Status}}", g.ID)
		if got := strings.TrimSpace(res.Stdout); err == nil && got != "healthy" {
			err = errors.New("it is " + got)
		}
		return err
	}))
	w.must(w.CheckPassword(deadline(w.t, 30*time.Second)))
}

func runIn(ctx context.Context, t *testing.T, dir, line string) {
	t.Helper()
	cmd := exec.CommandContext(ctx, "sh", "-c", line)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", line, err, out)
	}
}

// calm fails the test for each alarming line that a node has written.
func (w *world) calm() {
	w.t.Helper()
	calm(w.t, w.Logs(w.ctx))
}

// calm fails the test for each alarming line of a log, unless docs/bad-input.md calls it normal.
func calm(t *testing.T, log string) {
	t.Helper()
	page, err := os.ReadFile("../docs/bad-input.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## Lines that are normal\n")
	expected := normal.FindAllStringSubmatch(section, -1)
	if len(expected) == 0 {
		t.Fatal("docs/bad-input.md lists no normal lines")
	}
lines:
	for line := range strings.Lines(log) {
		if !alarming.MatchString(line) {
			continue
		}
		for _, e := range expected {
			if strings.Contains(line, e[1]) {
				continue lines
			}
		}
		t.Errorf("a healthy start says %s", line)
	}
}

// ours is a line of the log that Postgres did not write.
var ours = regexp.MustCompile(`\d (DBG|INF|WRN|ERR) `)

// brief fails the test when a node needs more than ten lines to tell of a new cluster.
func (w *world) brief() {
	w.t.Helper()
	for _, n := range []string{"pg1", "pg2", "pg3"} {
		var lines []string
		res, err := w.container(n).Logs(w.ctx)
		w.must(err)
		for line := range strings.Lines(res) {
			if ours.MatchString(line) {
				lines = append(lines, line)
			}
		}
		if len(lines) == 0 || len(lines) > 10 {
			w.t.Errorf("%s tells of a new cluster in %d lines:\n%s", n, len(lines), strings.Join(lines, ""))
		}
	}
}
