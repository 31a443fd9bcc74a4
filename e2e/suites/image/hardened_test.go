// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package image

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestHardened runs in locked-down containers. Each case combines all restrictions that go together.
func TestHardened(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	secret := filepath.Join(t.TempDir(), "secret")
	if err := errors.Join(os.WriteFile(secret, []byte(harness.ASecret), 0o644), os.Chmod(secret, 0o644)); err != nil {
		t.Fatal(err)
	}
	closed := []string{"--cap-drop", "ALL", "--security-opt", "no-new-privileges", "--read-only", "--tmpfs", "/tmp"}
	few := append(slices.Clone(closed), "--tmpfs", "/run") // what the official image needs when it starts as root
	closed = append(closed, "--tmpfs", "/run/postgresql")  // in which everybody may write, as in the image; in /run only root may
	for _, c := range []string{"CHOWN", "DAC_READ_SEARCH", "FOWNER", "SETGID", "SETUID"} {
		few = append(few, "--cap-add", c)
	}
	const who = " can be read from SQL by superusers and members of pg_read_server_files, who could then join the cluster: "
	for _, how := range []struct {
		name  string
		flags []string
		warns string // a member's warning about its secret
	}{
		{"few capabilities", few, "/secret (PGQUORUM_SECRET_FILE)" + who + "let only root read it"},
		{"the user of the image", append([]string{"--user", "999:999"}, closed...), "PGQUORUM_SECRET" + who + "start the container as root"},
		{"any user", append([]string{"--user", "1234"}, closed...), "PGQUORUM_SECRET" + who + "start the container as root"},
	} {
		for _, mode := range []struct {
			name  string
			flags []string
			env   string // files that must hold no secret; PID 1 of a single server has none to hide
		}{
			{"single", nil, "/proc/[2-9]*/environ /proc/1?*/environ"},
			{"member", append(harness.MemberFlags("pg1", "pg1"), "-e", "PGQUORUM_SECRET=", "-e", "PGQUORUM_SECRET_FILE=/secret", "-v", secret+":/secret:ro"), "/proc/[0-9]*/environ"},
		} {
			t.Run(mode.name+" with "+how.name, func(t *testing.T) {
				t.Parallel()
				flags := slices.Concat(mode.flags, how.flags, []string{
					"-e", "PGQUORUM_SECRET_ALSO=" + harness.ASecret[16:] + harness.ASecret[:16],
					"-v", harness.NewVolume(t) + ":/var/lib/postgresql", "-p", "127.0.0.1::5432", "-e", "POSTGRES_PASSWORD=" + harness.Password,
				})
				c := harness.StartContainer(t, docker.Options{Name: harness.UniqueName(t), Flags: flags})
				harness.WaitServing(t, c)
				harness.QueryWithRetry(t, c, "create table if not exists kept as select 42 as n")
				harness.QueryWithRetry(t, c, "create table if not exists seen (line text)")
				harness.QueryWithRetry(t, c, `copy seen from program 'cat `+mode.env+` 2>/dev/null | tr "\0" "\n" | grep -E "^(PATH|PGQUORUM_SECRET)"'`)
				if got := harness.QueryWithRetry(t, c, "select string_agg(distinct split_part(line, '=', 1), ' ') from seen"); got != "PATH" {
					t.Errorf("SQL finds in the environments of the processes: %s; want PATH only", got)
				}
				if mode.name == "member" {
					harness.WaitLog(t, c, how.warns, 1)
					if res, err := c.Exec(harness.Deadline(t, 10*time.Second), "pgquorum", "health", "--ready"); err != nil || res.Code != 0 {
						t.Errorf("the health check reports %+v, %v", res, err)
					}
				}
				checkCleanStop(t, c)
				if err := c.Restart(harness.Deadline(t, harness.HangTimeout)); err != nil { // now everything is there, and the server's own
					t.Fatal(err)
				}
				harness.WaitServing(t, c)
				if got := harness.QueryWithRetry(t, c, "select n::text from kept"); got != "42" {
					t.Fatalf("after the second start the table holds %q", got)
				}
				checkCleanStop(t, c)
			})
		}
	}
}

// checkCleanStop stops a container and checks that Postgres shut down cleanly.
func checkCleanStop(t *testing.T, c docker.Container) {
	t.Helper()
	before := strings.Count(harness.Logs(t, c), "database system is shut down")
	began := time.Now()
	code, err := c.Stop(harness.Deadline(t, harness.HangTimeout), 20*time.Second)
	if err != nil || code != 0 {
		t.Fatalf("stop: code %d after %s, %v; want 0", code, time.Since(began), err)
	}
	if after := strings.Count(harness.Logs(t, c), "database system is shut down"); after != before+1 {
		t.Fatalf("stop: the server was shut down %d times, not once", after-before)
	}
}
