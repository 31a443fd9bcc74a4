// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// TestContractCancelledCommit: a commit whose wait was cancelled succeeds only once it is replicated (PROTOCOL 16.26).
func TestContractCancelledCommit(t *testing.T) {
	const quiet, insert = "set client_min_messages = error", "insert into t select"
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f, ctx := newStalling(t, lab), t.Context()
		admin := f.admin
		pgtest.Query(t, admin, "create table t ()")
		for _, c := range []struct {
			before, commit  string
			simple, byOther bool
			then, want      string
		}{
			{quiet, insert, true, false, "nothing", "08007"},
			{quiet, insert, false, false, "failover", "08007"},
			{quiet + "|begin|" + insert, "commit and chain", false, false, "nothing", "08007"},
			{quiet, insert, false, false, "replication", ""},
			{"select", insert, false, true, "nothing", "08007"},
			{quiet, insert, true, true, "failover", "08007"},
			{quiet, insert, true, true, "replication", ""},
		} {
			if f.g.cancelledCommitWait.Store(int64(testTimeout)); c.then == "nothing" {
				f.g.cancelledCommitWait.Store(int64(100 * time.Millisecond))
			}
			conn, answer := f.execAll(f.login(ctx), c.before), make(chan error, 1)
			f.stall()
			go func() {
				if c.simple {
					answer <- conn.Exec(ctx, c.commit).Close()
				} else {
					answer <- conn.ExecParams(ctx, c.commit, nil, nil, nil, nil).Read().Err
				}
			}()
			pid, before := f.backend("wait_event = 'SyncRep' and query_start < now() - interval '"+slowResponse.String()+"'"), f.polls.Load()
			if c.byOther {
				pgtest.Query(t, admin, fmt.Sprintf("select pg_cancel_backend(%d)", pid))
			} else if err := conn.CancelRequest(ctx); err != nil {
				t.Fatal(err)
			}
			pgtest.Wait(t, "the gateway waits or answers", testTimeout, func() bool { return f.polls.Load() > before+1 || len(answer) > 0 })
			switch {
			case c.then != "nothing" && len(answer) > 0:
				t.Errorf("%+v: the answer has not waited", c)
			case c.then == "failover":
				f.failover()
			case c.then == "replication":
				f.resume()
			}
			if got := codeOf(<-answer); got != c.want {
				t.Errorf("%+v: the client gets %q", c, got)
			}
			f.resume()
			_ = conn.Close(ctx)
		}
	})
}

// addSynchronousStandby returns the PID of its WAL sender, once commits wait for it.
func (f faultLab) addSynchronousStandby() (sender int) {
	f.t.Helper()
	admin := f.pg.Conn()
	f.pg.Append("pg_hba.conf", "local replication all trust\n")
	f.pg.Append("postgresql.conf", "synchronous_standby_names = 'ANY 1 (s)'\n")
	pgtest.Query(f.t, admin, "select pg_reload_conf()")
	pgtest.Wait(f.t, "the reload", testTimeout, func() bool { return pgtest.Query(f.t, admin, "show synchronous_standby_names")[0] != "" })
	f.pg.Backup("s", fmt.Sprintf("primary_conninfo = 'host=%s port=%d user=%s application_name=s'\n", f.pg.Lab.Dir, f.pg.Port, pgtest.User)).Start()
	pgtest.Wait(f.t, "a synchronous standby", 3*testTimeout, func() bool {
		sender, _ = strconv.Atoi(pgtest.Query(f.t, admin, "select max(pid) from pg_stat_replication where sync_state = 'quorum'")[0])
		return sender != 0
	})
	return sender
}

// TestContractHeldCommitAtFailover: a slow commit whose replication the old primary never confirms is looked up at the next one.
func TestContractHeldCommitAtFailover(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		pg := startPostgres(t, lab)
		pg.One("create table t (id int)")
		b := newBench(t, pg, true)
		var asked atomic.Bool
		b.a.server.Replicated = func(context.Context) (cluster.LSN, cluster.LSN, error) {
			asked.Store(true)
			return 2, 1, nil
		}
		conn, err := pgconn.Construct(b.connect(b.address, "gateway", ""))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(t.Context())
		b.execAll(conn, "set client_min_messages = error")
		b.waitSession(func(cs *clientSession) bool { b.supplyCatalog(cs); return true })
		answer := make(chan *pgconn.Result, 1)
		go func() {
			answer <- conn.ExecParams(t.Context(), "insert into t select 7 from pg_sleep(0.2) returning id", nil, nil, nil, nil).Read()
		}()
		pgtest.Wait(t, "the gateway holds the answer", testTimeout, asked.Load)
		b.failover()
		if r := <-answer; fmt.Sprintf("%s %v", r.Rows, r.Err) != "[[7]] <nil>" {
			t.Errorf("the client gets %+v", r)
		}
		// The client may have its answer before the gateway has counted the outcome.
		pgtest.Wait(t, "the gateway counts the commit", testTimeout, func() bool { return b.g.stats().Commits.Committed == 1 })
	})
}
