// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

func startWithSpares(t *testing.T) pooled {
	t.Setenv("PGQUORUM_GATEWAY_SPARES", "on")
	return startPooled(t, nil)
}

// used returns a session that has done some work.
func (p pooled) used(options string) *pgx.Conn {
	p.T.Helper()
	c := p.connect(options)
	p.ask(c, insertRow)
	return c
}

// awaitSpares waits until each standby has so many spares of a role, and returns their PIDs by node.
func (p pooled) awaitSpares(role string, n int) map[string][]string {
	p.T.Helper()
	pids, from := map[string][]string{}, harness.FromSpares+" and usename = '"+role+"'"
	for _, node := range p.Standbys(p.AwaitRedundancy().Primary) {
		p.await(node, "select count(*)"+from, strconv.Itoa(n))
		pids[node] = strings.Fields(p.MustSQL(node, "select pid"+from+" order by 1"))
	}
	return pids
}

// crashAfter kills the primary's Postgres right after a shell command there, and returns the next primary.
func (p pooled) crashAfter(command string) string {
	p.T.Helper()
	st := p.AwaitRedundancy()
	p.ExecAsPostgres(st.Primary, command+` && kill -KILL $(head -1 "$PGDATA/postmaster.pid")`)
	now, err := p.WaitEpoch(p.Ctx, st.Epoch)
	if p.Must(err); now.Primary == st.Primary {
		p.T.Fatalf("%s is the primary again", st.Primary)
	}
	return now.Primary
}

// TestStandingSpares: sessions go on in their spares after a crash, unless a login would go otherwise by then (PROTOCOL 16.33).
func TestStandingSpares(t *testing.T) {
	needs.Declare(t, needs.Long)
	p := startWithSpares(t)
	checkCrashAndSwitchover(p)
	for _, c := range []lastChange{
		{role: "rekeyed", sql: "alter role rekeyed password 'another'", want: "password"},
		{role: "fired", sql: "alter role fired nologin", want: "not permitted to log in"},
		{role: "tuned", sql: "alter role tuned set work_mem = '9MB'", want: "9MB"},
		{role: "barred", command: "pgquorum hba add host all barred all reject", want: "pg_hba.conf rejects"},
	} {
		c.check(p)
	}
}

func checkCrashAndSwitchover(p pooled) {
	p.connect("") // it is never used, and gets none
	a, unlucky := p.used(""), p.used("application_name=unlucky")
	spares := p.awaitSpares("app", 2)
	p.do(a, "set app.tenant = '7'")
	endSpare := "select pg_terminate_backend(pid, 60000)" + harness.FromSpares + " and application_name = 'unlucky'"
	for node := range spares {
		if held := p.MustSQL(node, "select count(*)"+harness.FromSpares+" and (backend_xmin is not null or pid in (select pid from pg_locks))"); held != "0" {
			p.T.Errorf("%s spares on %s hold a snapshot or a lock", held, node)
		}
		p.await(node, endSpare, "t")
	}
	spares = p.awaitSpares("app", 2)

	winner := p.crashAfter("true")
	p.await(winner, endSpare, "t")
	p.ask(unlucky, insertRow)
	for _, node := range append([]string{winner}, p.Standbys(winner)...) {
		if spares[node] == nil { // the first primary
			continue
		}
		if node != winner { // its spares have outlasted the election
			p.AwaitRedundancy()
			p.SwitchOverTo(node)
		}
		if pid := p.ask(a, insertRow); !slices.Contains(spares[node], pid) || p.ask(a, "show app.tenant") != "7" {
			p.T.Errorf("on %s the session has lost its setting, or has backend %s and none of %v", node, pid, spares[node])
		}
	}
	p.Must(unlucky.Close(p.Ctx))
	p.Must(a.Close(p.Ctx))
	p.awaitSpares("app", 0)
}

// lastChange is what happens to a role just before a crash, and what its session gets for SHOW work_mem afterwards.
type lastChange struct{ role, sql, command, want string }

func (c lastChange) check(p pooled) {
	p.MustSQL(p.PrimaryNode(), "create role "+c.role+" login password '"+p.password+"'")
	changed, bystander := p.used("user="+c.role), p.used("")
	p.awaitSpares(c.role, 1)
	spares := p.awaitSpares("app", 1)
	if c.sql != "" {
		for node := range spares { // so that only the promotion shows the change
			p.MustSQL(node, "select pg_wal_replay_pause()")
			p.await(node, "select pg_get_wal_replay_pause_state()", "paused")
		}
		c.command = `psql -XqU postgres -c "` + c.sql + `"`
	}
	winner := p.crashAfter(c.command)
	var got string
	if err := changed.QueryRow(p.Ctx, "show work_mem").Scan(&got); !strings.Contains(fmt.Sprint(got, err), c.want) {
		p.T.Errorf("%s gets %q and %v, want %q", c.role, got, err, c.want)
	}
	if slices.Contains(spares[winner], p.ask(bystander, insertRow)) {
		p.T.Errorf("a spare is used although %s has changed", c.role)
	}
	p.Must(bystander.Close(p.Ctx))
}

// TestSparesGiveWay: readers get every connection of a standby, and spares go when its memory is short (PROTOCOL 16.33).
func TestSparesGiveWay(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	p := startWithSpares(t)
	p.MustSQL(p.PrimaryNode(), "create role limited login connection limit 2 password '"+p.password+"'")
	p.used("user=limited")
	harness.WaitLog(t, p.gateway, "has a connection limit", 2)
	p.awaitNoSpares("1 (connection limit)")
	const sessions = 10
	var pool, readers []*pgx.Conn
	for range sessions {
		pool = append(pool, p.used(""))
	}
	p.awaitSpares("app", sessions)
	p.awaitSpares("limited", 0)

	for range 30 - sessions { // they share a standby, where that is more than the spares leave
		readers = append(readers, p.connect("port=5433"))
	}
	if n := p.ask(readers[0], "select count(*)::text"+harness.FromSpares); n == strconv.Itoa(sessions) {
		t.Errorf("all %s spares are left beside the readers", n)
	}
	for _, c := range readers {
		p.Must(c.Close(p.Ctx))
	}
	p.awaitSpares("app", sessions)

	standby := p.OtherNode(p.PrimaryNode())
	limit := p.ExecAsPostgres(standby, `head -c 200M /dev/zero >/dev/shm/filler && cat /sys/fs/cgroup/memory.stat /sys/fs/cgroup/memory/memory.stat 2>/dev/null |
		awk '$1 ~ /^(anon|rss|shmem)$/ { used += $2 } END { printf "%dm", used / 0.8 / 2^20 }'`)
	_, err := docker.Command(p.Ctx, "update", "--memory", limit, "--memory-swap", limit, p.ContainerOf(standby).ID)
	p.Must(err)
	p.await(standby, fmt.Sprint("select count(*) < ", sessions, harness.FromSpares), "t")
	p.awaitNoSpares("connections or memory)")
	p.ExecAsPostgres(standby, "rm /dev/shm/filler")
	p.awaitSpares("app", sessions)
	for _, c := range pool {
		p.ask(c, insertRow)
	}

	p.MustSQL(p.PrimaryNode(), "alter role limited set session_preload_libraries = plpgsql")
	p.awaitNoSpares("(login trigger or library)")
	p.MustSQL(p.PrimaryNode(), "alter role limited reset all")
	p.awaitSpares("app", sessions)
	p.awaitNoSpares("logins: 1 (connection limit)")
}

// awaitNoSpares waits until the status has a text among its reasons for missing spares.
func (p pooled) awaitNoSpares(text string) {
	p.T.Helper()
	p.WaitOutput(p.PrimaryNode(), "pgquorum status | grep -A2 'sessions without spare logins:'", text, 0)
}
