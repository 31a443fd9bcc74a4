// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestLostGateway: the primary frees the locks of a gateway that is cut off or frozen. No client believes in them then, no other client
// of that address is ended, and no commit is shown before it is replicated (PROTOCOL 16.52 to 16.55). A stall of all ends nobody.
func TestLostGateway(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.NewScenarioCluster(harness.StartIdleCluster(t, harness.Options{}))
	m := &gatewayMachine{tc: tc, gateway: tc.StartGateway(), primary: tc.PrimaryNode()}
	tc.ExecOnPrimary("pgquorum pause") // the faults are to leave the primary in its place
	m.value(m.elsewhere(), "create table stock as select id, 10 as n from generate_series(1, 2) id")
	neighbour := m.connect(tc.ContainerOf(m.primary), 5432)
	m.value(neighbour, "select pg_advisory_lock(99)")

	m.stall()
	m.cutOff()
	m.freeze()

	m.value(neighbour, "select 1")
	tc.Must(docker.Wait(tc.Ctx, "the history to have both losses", func(context.Context) error {
		changes := tc.StatusDoc().Changes
		losses := slices.DeleteFunc(slices.Clone(changes), func(c status.Change) bool { return !strings.HasPrefix(c.Why, "lost the gateway") })
		return harness.ErrorIf(len(losses) != 2, fmt.Sprint(changes))
	}))
}

// gatewayMachine has a gateway and its clients, which stay connected to it when it is cut off.
type gatewayMachine struct {
	tc      *harness.ScenarioCluster
	gateway docker.Container
	primary string
}

func (m *gatewayMachine) stall() {
	tc := m.tc
	leader, writer := m.connect(m.gateway, 5432), m.connect(m.gateway, 5432)
	m.value(leader, "select pg_advisory_lock(10)")
	m.awaitCatalog()
	m.value(writer, "create temp table mine as select 1")
	var nodes []docker.Container
	for _, n := range tc.Nodes() {
		nodes = append(nodes, tc.ContainerOf(n))
	}
	pause := func(all []docker.Container, meanwhile func()) {
		var each sync.WaitGroup
		for _, c := range all {
			each.Go(func() { tc.Must(c.Pause(tc.Ctx)) })
		}
		each.Wait()
		meanwhile()
		<-time.After(6 * time.Second) // the fault itself, which outlasts the lease
		for _, c := range all {
			each.Go(func() { tc.Must(c.Unpause(tc.Ctx)) })
		}
		each.Wait()
	}
	pause(append(nodes, m.gateway), func() {})
	m.value(leader, "select 1")

	var write *pgconn.MultiResultReader
	m.value(writer, "begin; table mine")
	pause(nodes, func() { write = writer.Exec(tc.Ctx, "insert into mine values (2); commit") })
	tc.Must(write.Close())
	tc.Must(writer.Close(tc.Ctx))
	m.value(m.elsewhere(), "select pg_advisory_lock(10)") // the gateway could not tell that stall from a cut
}

// awaitCatalog waits until the gateway knows the database's routines, before which any session may hold a lock. The sign is the probe
// that it then appends to a write (PROTOCOL 17.7).
func (m *gatewayMachine) awaitCatalog() {
	writer, observer := m.connect(m.gateway, 5432), m.elsewhere()
	m.tc.Must(docker.Wait(harness.Deadline(m.tc.T, time.Minute), "the gateway's catalog", func(context.Context) error {
		m.value(writer, "update stock set n = n")
		probes := m.value(observer, "select count(*) from pg_stat_activity where query ~ '^update stock set n = n.'")
		return harness.ErrorIf(probes == "0", "the write has no probe")
	}))
	m.tc.Must(writer.Close(m.tc.Ctx))
}

func (m *gatewayMachine) cutOff() {
	tc := m.tc
	plain, sleeper := m.connect(m.gateway, 5432), m.connect(m.gateway, 5432)
	m.value(plain, "set work_mem = '7MB'")
	sleeper.Exec(tc.Ctx, "select pg_advisory_lock(3), pg_sleep(3600)")
	m.await("select count(*) from pg_stat_activity where wait_event = 'PgSleep'", "1")
	var rivals sync.WaitGroup
	for _, c := range []struct {
		port int
		take string
	}{{5432, "select pg_advisory_lock(1)"}, {5434, "select pg_advisory_lock(2)"}, {5432, "begin; update stock set n = n - 1 where id = 1"}} {
		holder, rival := m.connect(m.gateway, c.port), m.elsewhere()
		m.value(holder, c.take)
		closed := make(chan struct{})
		go func() {
			_, _ = io.Copy(io.Discard, holder.Conn())
			close(closed)
		}()
		rivals.Go(func() {
			err := rival.Exec(harness.Deadline(tc.T, time.Minute), c.take+"; commit").Close() // TCP would take two
			select {
			case <-closed:
			default:
				err = errors.Join(err, errors.New("its holder is still connected"))
			}
			if err != nil {
				tc.T.Errorf("%s, against a client of port %d: %v", c.take, c.port, err)
			}
		})
	}
	m.await("select count(*) from pg_locks where not granted", "3")
	tc.Must(m.gateway.Disconnect(tc.Ctx))
	cutAt := time.Now()
	rivals.Wait()
	m.value(m.elsewhere(), "select pg_advisory_lock(3)")
	tc.T.Logf("the locks are free %v after the cut", time.Since(cutAt))
	tc.Must(m.gateway.Reconnect(tc.Ctx))
	tc.Must(docker.Wait(tc.Ctx, "the gateway to be ready", func(ctx context.Context) error { return harness.GatewayReady(ctx, m.gateway) }))
	if got := m.value(plain, "show work_mem"); got != "7MB" {
		tc.T.Errorf("the session without a lock goes on with work_mem = %s", got)
	}
}

func (m *gatewayMachine) freeze() {
	tc, observer := m.tc, m.elsewhere()
	leader, committer := m.connect(m.gateway, 5432), m.connect(m.gateway, 5432)
	blocker, blocked := m.connect(m.gateway, 5432), m.connect(m.gateway, 5432)
	m.value(leader, "select pg_advisory_lock(4)")
	m.value(committer, "select pg_advisory_lock(5)")
	m.value(blocker, "begin; select from stock where id = 2 for update")
	blocked.Exec(tc.Ctx, "update stock set n = 0 where id = 2") // it would commit once the blocker has ended
	m.value(observer, "select pg_advisory_lock(6)")
	answer := leader.Exec(tc.Ctx, "select pg_advisory_xact_lock(6)")
	tc.Must(tc.Cut(tc.Ctx, "replication", m.primary))
	committer.Exec(tc.Ctx, "insert into stock values (3, 10)")
	const commitWaits = "select count(*) from pg_stat_activity where wait_event = 'SyncRep' and query ~ 'into stock'"
	m.await(commitWaits, "1")
	m.await("select count(*) from pg_locks where not granted", "2")

	tc.Must(m.gateway.Pause(tc.Ctx))
	m.value(observer, "select pg_advisory_unlock(6)") // so an answer waits in the gateway's socket
	m.value(observer, "select pg_advisory_lock(4)")
	m.await("select count(*) from pg_stat_activity where query ~ 'id = 2' and pid <> pg_backend_pid()", "0")
	if waits, rows := m.value(observer, commitWaits), m.value(observer, "select count(*) from stock"); waits != "1" || rows != "2" {
		tc.T.Errorf("without a standby, %s commits wait, and %s rows are visible", waits, rows)
	}
	tc.Must(tc.Heal(tc.Ctx))
	m.value(observer, "select pg_advisory_lock(5)")
	if got := m.value(observer, "select string_agg(n::text, ' ' order by id) from stock where id > 1"); got != "10 10" {
		tc.T.Errorf("the blocked update and the waiting commit have left %q", got)
	}
	tc.Must(m.gateway.Unpause(tc.Ctx))
	if results, err := answer.ReadAll(); err == nil || len(results) > 0 {
		tc.T.Errorf("after the thaw, the former leader gets %v, %v", results, err)
	}
	m.value(m.connect(m.gateway, 5432), "select 1")
}

// connect logs in from the gateway's address.
func (m *gatewayMachine) connect(to docker.Container, port int) *pgconn.PgConn {
	state, err := m.gateway.State(m.tc.Ctx)
	m.tc.Must(err)
	return m.login(to, port, func(ctx context.Context, network, address string) (net.Conn, error) {
		return docker.Dial(ctx, fmt.Sprintf("/proc/%d/ns/net", state.Pid), network, address)
	})
}

// elsewhere logs in at the primary from another machine.
func (m *gatewayMachine) elsewhere() *pgconn.PgConn {
	return m.login(m.tc.ContainerOf(m.primary), 5432, new(net.Dialer).DialContext)
}

func (m *gatewayMachine) login(to docker.Container, port int, dial pgconn.DialFunc) *pgconn.PgConn {
	tc := m.tc
	address, err := to.IP(tc.Ctx)
	tc.Must(err)
	password, err := tc.Password()
	tc.Must(err)
	conf, err := pgconn.ParseConfig(fmt.Sprintf("host=%s port=%d user=postgres password='%s' sslmode=require", address, port, password))
	tc.Must(err)
	conf.DialFunc = dial
	conn, err := pgconn.ConnectConfig(tc.Ctx, conf)
	tc.Must(err)
	tc.T.Cleanup(func() { _ = conn.Conn().Close() })
	return conn
}

// value returns the first value of the last result, if there is one. It gives up long before TCP would.
func (m *gatewayMachine) value(conn *pgconn.PgConn, sql string) string {
	m.tc.T.Helper()
	results, err := conn.Exec(harness.Deadline(m.tc.T, time.Minute), sql).ReadAll()
	if err != nil {
		m.tc.T.Fatalf("%s: %v", sql, err)
	}
	if rows := results[len(results)-1].Rows; len(rows) > 0 && len(rows[0]) > 0 {
		return string(rows[0][0])
	}
	return ""
}

func (m *gatewayMachine) await(sql, want string) {
	m.tc.T.Helper()
	conn := m.elsewhere()
	m.tc.Must(docker.Wait(harness.Deadline(m.tc.T, time.Minute), sql, func(context.Context) error {
		got := m.value(conn, sql)
		return harness.ErrorIf(got != want, "it is "+got)
	}))
}
