// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package image

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestSecondContainerOnVolumeWaits: Postgres cannot see a server in another container, and two on one volume would
// corrupt the data.
func TestSecondContainerOnVolumeWaits(t *testing.T) {
	needs.Declare(t, needs.Long)
	v := harness.NewVolume(t)
	first := harness.StartServer(t, docker.Options{Name: harness.UniqueName(t), Flags: []string{"-v", v + ":/var/lib/postgresql"}})
	harness.Query(t, first, "select set_config('a.b', 'c', false)")
	second := harness.StartContainer(t, docker.Options{
		Name: harness.UniqueName(t), Env: []string{"POSTGRES_PASSWORD=" + harness.Password},
		Flags: []string{"-v", v + ":/var/lib/postgresql", "-p", "127.0.0.1::5432"},
	})
	harness.WaitLog(t, second, "is in use by another container; waiting", 1)
	if strings.Contains(harness.Logs(t, second), harness.ReadyLine) {
		t.Fatal("the second container started beside the first")
	}
	if _, err := first.Stop(harness.Deadline(t, harness.HangTimeout), 20*time.Second); err != nil {
		t.Fatal(err)
	}
	harness.WaitServing(t, second)
}

// TestSecondContainerOnVolumeGivesUp: whether a member or a single server holds the volume, a second container of
// either kind gives up after a minute, and explains how to find the first.
func TestSecondContainerOnVolumeGivesUp(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	const data, lock = "/var/lib/postgresql/18/docker", "/var/lib/postgresql/pgquorum/lock"
	single := []string{"-e", "POSTGRES_PASSWORD=" + harness.Password}
	tests := []struct {
		name          string
		first, second []string
		busy, error   string // lines of the log; error: the beginning of the last message
	}{
		{"single after single", single, single, "warning: " + data + " is in use by another container; waiting up to 1m0s for it to stop",
			"error: " + data},
		{"member after member", harness.MemberFlags("pg1", "pg1"), harness.MemberFlags("pg1", "pg1"),
			"volume is in use by another container, waiting for it to stop path=" + lock + " wait=1m0s",
			"error: the volume is in use by another container: " + lock},
		{"single after member", harness.MemberFlags("pg1", "pg1"), single, "warning: " + lock + " is in use by another container; waiting up to 1m0s for it to stop",
			"error: " + data},
		{"member after single", single, harness.MemberFlags("pg1", "pg1"),
			"volume is in use by another container, waiting for it to stop path=" + data + " wait=1m0s",
			"error: the volume is in use by another container: " + data},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			v := []string{"-v", harness.NewVolume(t) + ":/var/lib/postgresql"}
			first := harness.StartContainer(t, docker.Options{Name: harness.UniqueName(t), Flags: append(v, tt.first...)})
			harness.WaitLocalLogin(t, first)
			began := time.Now()
			second := harness.StartContainer(t, docker.Options{Name: harness.UniqueName(t), Flags: append(v, tt.second...)})
			code, err := second.Wait(harness.Deadline(t, harness.HangTimeout))
			if err != nil || code != 75 || time.Since(began) < 55*time.Second {
				t.Fatalf("code %d after %s, %v; want 75 after a minute", code, time.Since(began), err)
			}
			log := harness.Logs(t, second)
			want := tt.error + " is in use by another container (or by another process of this machine), which did not release it within 1m0s.\n" +
				"Two servers on one data directory destroy it, so this one does not start. Find the other with\n" +
				"  docker ps --filter volume=VOLUME\nand stop it, or give this container a volume of its own.\n"
			if err := harness.ContainsAll(log, []string{tt.busy + "\n", want}); err != nil || strings.Contains(log, harness.ReadyLine) {
				t.Fatalf("it ended without the reason, or had started a server: %v", err)
			}
			harness.WaitLocalLogin(t, first)
		})
	}
}

// TestMemberStoppedBeforeItBegan: a member that is stopped while it waits for its volume exits with code 0.
func TestMemberStoppedBeforeItBegan(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	v := []string{"-v", harness.NewVolume(t) + ":/var/lib/postgresql"}
	first := harness.StartContainer(t, docker.Options{Name: harness.UniqueName(t), Env: []string{"POSTGRES_PASSWORD=" + harness.Password}, Flags: v})
	harness.WaitLocalLogin(t, first)
	second := harness.StartContainer(t, docker.Options{Name: harness.UniqueName(t), Flags: append(v, harness.MemberFlags("pg1", "pg1")...)})
	harness.WaitLog(t, second, "volume is in use by another container", 1)
	if code, err := second.Stop(harness.Deadline(t, harness.HangTimeout), 20*time.Second); err != nil || code != 0 {
		t.Fatalf("stop: code %d, %v; want 0", code, err)
	}
	harness.WaitLocalLogin(t, first)
}

// TestKillAndRestart: after a kill, crash recovery restores what was acknowledged.
func TestKillAndRestart(t *testing.T) {
	c := harness.StartServer(t, docker.Options{})
	const single = "this is a single server, not a member of a cluster"
	if res, err := c.Exec(harness.Deadline(t, 10*time.Second), "pgquorum", "status"); err != nil || res.Code != 1 || !strings.Contains(res.Stderr, single) {
		t.Errorf("the status of a single server is %+v, %v, not %q", res, err, single)
	}
	if res, err := docker.Command(harness.Deadline(t, 10*time.Second), "inspect", "-f", "{{.Config.Healthcheck.Test}}", c.ID); err != nil || res.Stdout != "[NONE]\n" {
		t.Errorf("the image has a health check of its base: %+v, %v", res, err)
	}
	harness.Query(t, c, "create table kept as select 42 as n")
	if err := c.Kill(harness.Deadline(t, harness.HangTimeout)); err != nil {
		t.Fatal(err)
	}
	if err := c.Restart(harness.Deadline(t, harness.HangTimeout)); err != nil {
		t.Fatal(err)
	}
	harness.WaitServing(t, c)
	if got := harness.Query(t, c, "select n::text from kept"); got != "42" {
		t.Fatalf("after the crash the table holds %q", got)
	}
	for command, want := range map[string]string{
		"psql -XAtc 'table kept'": "42\n", "doctor": "ok       server    postgres accepts connections\n", "report": "\nmax_connections = 100\n",
	} {
		if res, err := c.Exec(harness.Deadline(t, 10*time.Second), "bash", "-c", "pgquorum "+command); err != nil || !strings.Contains(res.Stdout, want) {
			t.Errorf("pgquorum %s: %+v, %v", command, res, err)
		}
	}
}
