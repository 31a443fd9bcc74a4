// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestSecondContainerOnVolumeWaits: Postgres cannot see a server in another container, and two on one volume would
// corrupt the data.
func TestSecondContainerOnVolumeWaits(t *testing.T) {
	t.Parallel()
	v := newVolume(t)
	first := startServer(t, docker.Options{Name: uniqueName(t), Flags: []string{"-v", v + ":/var/lib/postgresql"}})
	query(t, first, "select set_config('a.b', 'c', false)")
	second := startContainer(t, docker.Options{
		Name: uniqueName(t), Env: []string{"POSTGRES_PASSWORD=" + password},
		Flags: []string{"-v", v + ":/var/lib/postgresql", "-p", "127.0.0.1::5432"},
	})
	waitLog(t, second, "is in use by another container; waiting", 1)
	if strings.Contains(logs(t, second), readyLine) {
		t.Fatal("the second container started beside the first")
	}
	if _, err := first.Stop(deadline(t, 30*time.Second), 20*time.Second); err != nil {
		t.Fatal(err)
	}
	waitServing(t, second)
}

// TestSecondContainerOnVolumeGivesUp: whether a member or a single server holds the volume, a second container of
// either kind gives up after a minute, and explains how to find the first.
func TestSecondContainerOnVolumeGivesUp(t *testing.T) {
	onlyVariants(t)
	t.Parallel()
	const data, lock = "/var/lib/postgresql/18/docker", "/var/lib/postgresql/pgquorum/lock"
	single := []string{"-e", "POSTGRES_PASSWORD=" + password}
	tests := []struct {
		name          string
		first, second []string
		busy, error   string // lines of the log; error: the beginning of the last message
	}{
		{"single after single", single, single, "warning: " + data + " is in use by another container; waiting up to 1m0s for it to stop",
			"error: " + data},
		{"member after member", memberFlags("pg1", "pg1"), memberFlags("pg1", "pg1"),
			"volume is in use by another container, waiting for it to stop path=" + lock + " wait=1m0s",
			"error: the volume is in use by another container: " + lock},
		{"single after member", memberFlags("pg1", "pg1"), single, "warning: " + lock + " is in use by another container; waiting up to 1m0s for it to stop",
			"error: " + data},
		{"member after single", single, memberFlags("pg1", "pg1"),
			"volume is in use by another container, waiting for it to stop path=" + data + " wait=1m0s",
			"error: the volume is in use by another container: " + data},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			v := []string{"-v", newVolume(t) + ":/var/lib/postgresql"}
			first := startContainer(t, docker.Options{Name: uniqueName(t), Flags: append(v, tt.first...)})
			waitLocalLogin(t, first)
			began := time.Now()
			second := startContainer(t, docker.Options{Name: uniqueName(t), Flags: append(v, tt.second...)})
			code, err := second.Wait(deadline(t, 90*time.Second))
			if err != nil || code != 75 || time.Since(began) < 55*time.Second {
				t.Fatalf("code %d after %s, %v; want 75 after a minute", code, time.Since(began), err)
			}
			log := logs(t, second)
			want := tt.error + " is in use by another container (or by another process of this machine), which did not release it within 1m0s.\n" +
				"Two servers on one data directory destroy it, so this one does not start. Find the other with\n" +
				"  docker ps --filter volume=VOLUME\nand stop it, or give this container a volume of its own.\n"
			if err := containsAll(log, []string{tt.busy + "\n", want}); err != nil || strings.Contains(log, readyLine) {
				t.Fatalf("it ended without the reason, or had started a server: %v", err)
			}
			waitLocalLogin(t, first)
		})
	}
}

// TestMemberStoppedBeforeItBegan: a member that is stopped while it waits for its volume exits with code 0.
func TestMemberStoppedBeforeItBegan(t *testing.T) {
	t.Parallel()
	v := []string{"-v", newVolume(t) + ":/var/lib/postgresql"}
	first := startContainer(t, docker.Options{Name: uniqueName(t), Env: []string{"POSTGRES_PASSWORD=" + password}, Flags: v})
	waitLocalLogin(t, first)
	second := startContainer(t, docker.Options{Name: uniqueName(t), Flags: append(v, memberFlags("pg1", "pg1")...)})
	waitLog(t, second, "volume is in use by another container", 1)
	if code, err := second.Stop(deadline(t, 30*time.Second), 20*time.Second); err != nil || code != 0 {
		t.Fatalf("stop: code %d, %v; want 0", code, err)
	}
	waitLocalLogin(t, first)
}

// TestKillAndRestart: after a kill, crash recovery restores what was acknowledged.
func TestKillAndRestart(t *testing.T) {
	t.Parallel()
	c := startServer(t, docker.Options{})
	const single = "this is a single server, not a member of a cluster"
	if res, err := c.Exec(deadline(t, 10*time.Second), "pgquorum", "status"); err != nil || res.Code != 1 || !strings.Contains(res.Stderr, single) {
		t.Errorf("the status of a single server is %+v, %v, not %q", res, err, single)
	}
	if res, err := docker.Command(deadline(t, 10*time.Second), "inspect", "-f", "{{.Config.Healthcheck.Test}}", c.ID); err != nil || res.Stdout != "[NONE]\n" {
		t.Errorf("the image has a health check of its base: %+v, %v", res, err)
	}
	query(t, c, "create table kept as select 42 as n")
	if err := c.Kill(deadline(t, 30*time.Second)); err != nil {
		t.Fatal(err)
	}
	if err := c.Restart(deadline(t, 30*time.Second)); err != nil {
		t.Fatal(err)
	}
	waitServing(t, c)
	if got := query(t, c, "select n::text from kept"); got != "42" {
		t.Fatalf("after the crash the table holds %q", got)
	}
	for command, want := range map[string]string{
		"psql -XAtc 'table kept'": "42\n", "doctor": "ok       server    postgres accepts connections\n", "report": "\nmax_connections = 100\n",
	} {
		if res, err := c.Exec(deadline(t, 10*time.Second), "bash", "-c", "pgquorum "+command); err != nil || !strings.Contains(res.Stdout, want) {
			t.Errorf("pgquorum %s: %+v, %v", command, res, err)
		}
	}
}
