// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// TestContractChangedRoles: what somebody changes in the cluster's roles is repaired, at the first try. Without LOGIN,
// no node could become primary again.
func TestContractChangedRoles(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	w.sql(n, "CREATE ROLE eve")
	for _, change := range []string{
		"ALTER ROLE pgquorum NOLOGIN PASSWORD NULL", "ALTER ROLE pgquorum SET work_mem = 99", "ALTER ROLE pgquorum IN DATABASE postgres SET work_mem = 99",
		"GRANT pgquorum TO eve", "GRANT pgquorum_local TO eve WITH ADMIN OPTION", "ALTER ROLE pgquorum_local PASSWORD 'of another cluster'",
		"ALTER ROLE pgquorum_local VALID UNTIL '2001-01-01'", "ALTER ROLE pgquorum_local NOLOGIN",
	} {
		w.sql(n, change)
		for _, want := range []bool{true, false} {
			if changed, err := n.EnsureRoles(w.ctx); err != nil || changed != want {
				t.Errorf("%s: changed %v, want %v: %v", change, changed, want, err)
			}
		}
	}
	w.must(n.CheckSettings(w.ctx))
}

// TestContractPlantedRoles: a role with CREATEROLE in adopted data gains nothing by creating ours before the cluster
// does.
func TestContractPlantedRoles(t *testing.T) {
	w := newTestCluster(t)
	n := w.node("a", 0xa)
	w.must(n.Init(w.ctx))
	_, err := n.runSingleUserIn(w.ctx, mainDB, "CREATE ROLE eve\nCREATE ROLE pgquorum ROLE eve\nCREATE ROLE pgquorum_local ROLE eve\n"+
		"CREATE FUNCTION public.bait() RETURNS int SECURITY DEFINER LANGUAGE sql AS 'SELECT 1'\nALTER FUNCTION public.bait OWNER TO pgquorum_local\n")
	w.must(err)
	w.must(n.Prepare(w.ctx))
	w.must(n.Prepare(w.ctx)) // our own role stays
	w.must(n.Start(w.ctx, StartSpec{}))
	_, err = n.EnsureRoles(w.ctx)
	w.must(err)
	got := w.sql(n, "SELECT count(*), count(*) FILTER (WHERE (rolsuper OR rolreplication) AND (pg_has_role('eve', oid, 'MEMBER') OR "+
		"oid = (SELECT proowner FROM pg_proc WHERE proname = 'bait'))) FROM pg_roles WHERE rolname LIKE 'pgquorum%'")
	if fmt.Sprint(got) != "[[4 0]]" {
		t.Errorf("roles, and those of them that give eve something: %v", got)
	}
}

// TestContractRoleRecreated: a dump of pg_dumpall --clean drops our role and recreates it. The sessions of the old role
// lose all privileges.
func TestContractRoleRecreated(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	w.sql(n, "CREATE ROLE boss LOGIN SUPERUSER")
	boss := w.connectAs(n, "boss", mainDB, "options='-c synchronous_commit=local'")
	w.exec(boss, "DROP OWNED BY pgquorum_local; DROP ROLE pgquorum_local")
	if _, err := n.Observe(w.ctx); err != nil {
		t.Errorf("without the role, Postgres seems unresponsive: %v", err)
	}
	w.exec(boss, "CREATE ROLE pgquorum_local LOGIN SUPERUSER")
	w.waitFor("the pooled sessions are a superuser's", func() bool {
		_, err := n.Observe(w.ctx)
		w.must(err)
		_, monitoringErr := n.EnsureRoles(w.ctx)
		_, urgentErr := n.TerminateSender(w.ctx, cluster.SlotName(0xb))
		return monitoringErr == nil && urgentErr == nil
	})
}

// TestContractClosedDatabases: if postgres and template1 both stayed closed, no node could take over or start.
func TestContractClosedDatabases(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	_, err := n.execFresh(w.ctx, "test", "CREATE DATABASE shop")
	w.must(err)
	s, err := n.connectTo(w.ctx, "shop", "test")
	w.must(err)
	defer s.close()
	_, err = s.query(w.ctx, "ALTER DATABASE postgres ALLOW_CONNECTIONS false; ALTER DATABASE template1 ALLOW_CONNECTIONS false")
	w.must(err)
	if _, err := n.config.AwaitSettings(w.ctx); sqlState(err) != codeNoConnections {
		t.Fatalf("a new session, while both are closed: %v", err)
	}
	_, err = n.EnsureRoles(w.ctx)
	w.must(err)
	_, err = n.config.AwaitSettings(w.ctx)
	w.must(err)
}

// TestContractExternalShutdown: after SIGTERM, Postgres refuses connections and waits for all sessions, among them ours.
func TestContractExternalShutdown(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	_, err := a.Observe(w.ctx)
	w.must(errors.Join(err, syscall.Kill(a.Pid(), syscall.SIGTERM)))
	w.waitFor("it has ended", func() bool {
		_, _ = a.Observe(w.ctx)
		return !a.Running()
	})
}

// TestContractStopThatHangs: a shutdown waits for each WAL sender, and somebody else has begun it.
func TestContractStopThatHangs(t *testing.T) {
	w := newTestCluster(t)
	a, b, _ := w.primaryAndTwoStandbys()
	receiver := int(parseUint(w.sql(b, "SELECT pid FROM pg_stat_wal_receiver")[0][0]))
	w.must(errors.Join(syscall.Kill(receiver, syscall.SIGSTOP), syscall.Kill(a.Pid(), syscall.SIGINT)))
	defer func() { _ = syscall.Kill(receiver, syscall.SIGCONT) }()
	w.waitFor("it has ended", func() bool {
		_, _ = a.Observe(w.ctx)
		return !a.Running()
	})
	if x := <-a.Exits(); !strings.Contains(strings.Join(x.Tail, "\n"), "immediate shutdown") {
		t.Errorf("it exited without escalation: %q", x.Tail)
	}
}

// TestContractIdleSessionsTerminated: some operators terminate all idle sessions periodically. The next use of ours may be a
// switchover.
func TestContractIdleSessionsTerminated(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	out, err := a.queryPooled(w.ctx, forUrgent, "SELECT pg_backend_pid()")
	w.must(err)
	_, err = a.execFresh(w.ctx, "test", pgtest.TerminateSQL(a.major(), int(parseUint(out[0][0][0]))))
	w.must(err)
	_, err = a.queryPooled(w.ctx, forUrgent, "SELECT 1")
	w.must(err)
}
