// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package image

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestReload: SIGHUP to the container reloads the configuration, including pg_hba.conf, of which Postgres reads a copy.
func TestReload(t *testing.T) {
	c := harness.StartOneNodeCluster(t)
	ctx := harness.Deadline(t, harness.HangTimeout)
	change := func(line, file string) {
		t.Helper()
		res, err := c.Exec(ctx, "bash", "-c", `echo "`+line+`" >>$PGDATA/`+file)
		if err != nil || res.Code != 0 {
			t.Fatalf("change %s: %+v, %v", file, res, err)
		}
	}
	becomes := func(sql, want string) {
		t.Helper()
		if err := docker.Wait(ctx, sql+" to be "+want, func(context.Context) error {
			if got := harness.Query(t, c, sql); got != want {
				return fmt.Errorf("it is %s", got)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	if got := harness.Query(t, c, "SHOW tcp_keepalives_idle"); got != "10" {
		t.Errorf("an idle connection is kept alive after %s s: addresses of Docker Swarm forget it after 900", got)
	}
	change("work_mem = '7MB'", "postgresql.conf")
	if got := harness.Query(t, c, "SHOW work_mem"); got == "7MB" {
		t.Fatal("it was read before the signal")
	}
	if _, err := docker.Command(ctx, "kill", "-s", "HUP", c.ID); err != nil {
		t.Fatal(err)
	}
	becomes("SHOW work_mem", "7MB")
	change("host all nobody 192.0.2.1/32 reject", "pg_hba.conf") // this one is read within a second, and reloads all
	becomes("SELECT count(*)::text FROM pg_hba_file_rules WHERE 'nobody' = ANY (user_name)", "1")
	harness.WaitLog(t, c, "configuration reloaded", 1)
}

// TestSmartStop: with PGQUORUM_STOP_MODE=smart, new connections are refused and open sessions may finish. A second
// signal terminates them.
func TestSmartStop(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	for _, how := range []string{"the session ends", "a second signal"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			c := harness.StartOneNodeCluster(t, "-e", "PGQUORUM_STOP_MODE=smart", "-e", "PGQUORUM_STOP_TIMEOUT=10m") // past the deadline
			ctx := harness.Deadline(t, harness.HangTimeout)
			session, err := harness.Connect(ctx, c)
			if err != nil {
				t.Fatal(err)
			}
			defer session.Close(ctx)
			if _, err := docker.Command(ctx, "kill", "-s", "TERM", c.ID); err != nil {
				t.Fatal(err)
			}
			if err := docker.Wait(ctx, "newcomers to be refused", func(ctx context.Context) error {
				other, err := harness.Connect(ctx, c)
				switch {
				case err == nil:
					_ = other.Close(ctx)
					return fmt.Errorf("one was let in")
				case !strings.Contains(err.Error(), "57P03"):
					return err
				}
				return nil
			}); err != nil {
				t.Fatal(err)
			}
			if _, err := session.Exec(ctx, "CREATE TABLE still_here ()"); err != nil {
				t.Fatalf("the session was ended, or cannot write: %v", err)
			}
			if how == "the session ends" {
				err = session.Close(ctx)
			} else {
				_, err = docker.Command(ctx, "kill", "-s", "TERM", c.ID)
			}
			if err != nil {
				t.Fatal(err)
			}
			if code, err := docker.Command(ctx, "wait", c.ID); err != nil || strings.TrimSpace(code.Stdout) != "0" {
				t.Fatalf("it exited with code %s, %v", code.Stdout, err)
			}
			if !strings.Contains(harness.Logs(t, c), "received smart shutdown request") {
				t.Error("Postgres was not stopped in the smart way")
			}
		})
	}
}

// TestStopGuard: with PGQUORUM_STOP_GUARD, restarting three containers at once becomes a rolling restart.
func TestStopGuard(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	network := harness.NewNetwork(t)
	var cs []docker.Container
	for _, host := range []string{"pg1", "pg2", "pg3"} {
		cs = append(cs, harness.StartContainer(t, docker.Options{Name: harness.UniqueName(t), Flags: harness.MemberFlags(host, "pg1,pg2,pg3", "-e", "PGQUORUM_STOP_GUARD=90s",
			"--network", network, "--network-alias", host, "-v", harness.NewVolume(t)+":/var/lib/postgresql")}))
	}
	ctx := harness.Deadline(t, 4*time.Minute)
	redundant := func() {
		t.Helper()
		if err := docker.Wait(ctx, "three nodes that replicate", func(ctx context.Context) error {
			res, err := cs[0].Exec(ctx, "pgquorum", "status", "--json")
			if err != nil {
				return err
			}
			var s struct{ Redundant bool }
			if err := json.Unmarshal([]byte(res.Stdout), &s); err != nil || !s.Redundant {
				return fmt.Errorf("not yet: %w, %s", err, res.Stderr)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	redundant()
	type life struct{ down, up time.Time }
	lives := make(chan life, len(cs))
	for _, c := range cs {
		go func() { // not through `docker restart`, which takes containers one after the other
			_, err := docker.Command(ctx, "restart", "-t", "120", c.ID)
			res, err2 := docker.Command(ctx, "inspect", "-f", "{{.State.FinishedAt}} {{.State.StartedAt}}", c.ID)
			var l life
			if f := strings.Fields(res.Stdout); len(f) == 2 && err == nil && err2 == nil {
				l.down, _ = time.Parse(time.RFC3339Nano, f[0])
				l.up, _ = time.Parse(time.RFC3339Nano, f[1])
			}
			lives <- l
		}()
	}
	var all []life
	for range cs {
		l := <-lives
		if l.down.IsZero() || !l.up.After(l.down) {
			t.Fatalf("a container was not restarted: %+v", l)
		}
		for _, o := range all {
			if l.down.Before(o.up) && o.down.Before(l.up) {
				t.Errorf("two were down at once: %v to %v, and %v to %v", o.down, o.up, l.down, l.up)
			}
		}
		all = append(all, l)
	}
	redundant()
	output := 0
	for _, c := range cs {
		text := harness.Logs(t, c)
		output += strings.Count(text, "planned stop waits")
		if strings.Contains(text, "planned stop waits no longer") {
			t.Error("a guard ran out")
		}
	}
	if output == 0 {
		t.Error("no node waited: the test proves nothing")
	}
}
