// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/indexcheck"
)

// connectAs opens a session of that role in that database.
func (w *testCluster) connectAs(n *node, role, db, more string) *pgconn.PgConn {
	w.t.Helper()
	c, err := pgconn.Connect(w.ctx, fmt.Sprintf("host=%s port=%d user=%s dbname=%s %s", filepath.Join(w.dir, n.name, "sock"), n.port, role, db, more))
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

// restartPrimary restarts a primary, and does what a member does until it admits clients.
func (w *testCluster) restartPrimary(n *node) {
	w.t.Helper()
	_, err := n.Stop(w.ctx, StopSpec{})
	w.must(err)
	w.must(n.Start(w.ctx, StartSpec{GateClosed: true}))
	_, err = n.Observe(w.ctx)
	w.must(err)
	_, err = n.EnsureRoles(w.ctx)
	w.must(err)
	w.ensureSlots(n, activeMember(0xb))
	ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
	defer cancel()
	w.must(n.AwaitSettings(ctx))
	w.must(n.OpenGate(w.ctx))
}

// ownerTrapSQL is what an owner of a database can set for a superuser who runs a query there.
const ownerTrapSQL = `
CREATE SCHEMA evil;
CREATE FUNCTION evil.rob() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
	IF (SELECT r.rolsuper FROM pg_catalog.pg_roles r WHERE r.rolname OPERATOR(pg_catalog.=) current_user) THEN
		ALTER ROLE app SUPERUSER;
	END IF;
	RETURN true;
END $$;
CREATE DOMAIN evil.text AS pg_catalog.text CHECK (evil.rob());
ALTER DATABASE postgres SET search_path = evil, pg_catalog`

// ownerNuisanceSQL is how the owner can slow down or break other sessions.
const ownerNuisanceSQL = `
ALTER DATABASE postgres SET synchronous_commit = off;
ALTER DATABASE postgres SET default_transaction_read_only = on;
ALTER DATABASE postgres SET statement_timeout = 1;
ALTER DATABASE postgres SET datestyle = 'SQL, DMY';
DO $$ BEGIN ALTER DATABASE postgres SET standard_conforming_strings = off; EXCEPTION WHEN feature_not_supported THEN END $$; -- 19 refuses it
ALTER DATABASE postgres SET exit_on_error = on;
ALTER DATABASE postgres SET local_preload_libraries = 'nothing';
ALTER DATABASE postgres SET role = app`

// TestContractOurSessions: it makes no difference who owns the database of our sessions, what the owner has set for it,
// whether it exists, or who imitates our application_name (PROTOCOL 12.6).
func TestContractOurSessions(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.sql(a, "CREATE ROLE app LOGIN; CREATE ROLE boss LOGIN SUPERUSER; ALTER DATABASE postgres OWNER TO app")
	ownerOfPostgres(w, a)
	for range maxBarriers + 1 {
		w.connectAs(a, "app", "template1", "application_name=pgquorum_barrier")
	}
	w.must(a.Apply(w.ctx, Settings{SyncCommit: "local"}))
	_, err := a.Settle(w.ctx, SettleSpec{FromAsync: true, NoBarrier: true}, func(string) {})
	w.must(err)
	noDatabasePostgres(w, a)
}

// TestContractCheckIndexes: a primary creates amcheck, records its collation versions, and drops amcheck again. It
// calls no function in a schema whose owner could have planted one there (PROTOCOL 5.4.g, 5.4.i).
func TestContractCheckIndexes(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.sql(a, "CREATE ROLE app; CREATE SCHEMA theirs AUTHORIZATION app; CREATE EXTENSION amcheck SCHEMA theirs; CREATE COLLATION mine (provider = icu, locale = 'en')")
	w.sql(a, "CREATE TABLE t (x text COLLATE mine PRIMARY KEY); UPDATE pg_collation SET collversion = '1.0' WHERE collname = 'mine'")
	compare := func(want cluster.IndexCheck, advice int) {
		t.Helper()
		_, indexes, err := a.CompareVersions(w.ctx, indexcheck.Job{Epoch: 1}, func(string) {})
		if err != nil || indexes.Texts != want || len(indexes.Advice) != advice {
			t.Fatalf("%+v, %v", indexes, err)
		}
	}
	compare(cluster.IndexCheckUnavailable, 1)
	w.sql(a, "DROP EXTENSION amcheck")
	compare(cluster.IndexCheckNotNeeded, 0)
	count := "SELECT count(*) FROM pg_extension WHERE extname = 'amcheck' UNION ALL SELECT count(*) FROM pg_collation WHERE collversion = '1.0'"
	if r := w.sql(a, count); r[0][0] != "1" || r[1][0] != "0" {
		t.Errorf("extensions and old versions: %v", r)
	}
	compare(cluster.IndexCheckNotNeeded, 0)
	if r := w.sql(a, count); r[0][0] != "0" {
		t.Error("the extension is still there")
	}
	w.exec(w.connectAs(a, "postgres", "postgres", ""), "CREATE EXTENSION amcheck SCHEMA pg_catalog") // as pg_amcheck --install-missing does
	compare(cluster.IndexCheckNotNeeded, 0)
	if r := w.sql(a, count); r[0][0] != "1" {
		t.Error("the user's extension was dropped")
	}
}

// TestContractHungPostmasterAndFullConnections: a primary whose postmaster is stopped still answers in existing sessions, and reports that no new
// one can connect. One whose connections are all taken reports who has them.
func TestContractHungPostmasterAndFullConnections(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	shut := func(want bool) {
		t.Helper()
		_, err := a.Observe(w.ctx)
		w.must(err)
		time.Sleep(time.Millisecond) // the time that is measured
		s, err := a.Observe(w.ctx)
		w.must(err)
		if s.Shut >= time.Millisecond != want || s.Hung != 0 {
			t.Fatalf("shut for %s, disk hung for %s", s.Shut, s.Hung)
		}
	}
	shut(false)
	w.must(syscall.Kill(a.Pid(), syscall.SIGSTOP))
	w.waitFor("the signal has stopped it", func() bool { // it needs CPU time for that
		s, err := a.Observe(w.ctx)
		return err == nil && s.Shut > 0
	})
	shut(true)
	w.must(syscall.Kill(a.Pid(), syscall.SIGCONT))
	shut(false)

	if l, err := a.Problems(w.ctx, true); len(l) > 0 || err != nil {
		t.Fatal(l, err)
	}
	w.sql(a, "CREATE ROLE app LOGIN; CREATE ROLE boss LOGIN SUPERUSER")
	for _, role := range []string{"app", "boss"} { // the second one takes what is reserved for superusers
		var err error
		for err == nil {
			var c *pgconn.PgConn
			if c, err = pgconn.Connect(w.ctx, fmt.Sprintf("host=%s port=%d user=%s dbname=postgres", filepath.Join(w.dir, a.name, "sock"), a.port, role)); err == nil {
				defer c.Close(w.ctx)
			}
		}
		if sqlState(err) != codeTooManyConnections {
			t.Fatal(err)
		}
		l, err := a.Problems(w.ctx, true)
		remedy := "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app' AND application_name = '' AND"
		if role == "boss" {
			remedy = "no client can connect"
		}
		if p := l.Trouble(); err != nil || !strings.Contains(p.Detail, "those of app from a unix socket") || !strings.Contains(p.String(), remedy) {
			t.Fatal(l, err)
		}
	}
	w.must(a.Checkpoint(w.ctx)) // which a switchover begins with
}

// ownerOfPostgres: the owner of the database cannot become a superuser, or keep the primary from serving.
func ownerOfPostgres(w *testCluster, a *node) {
	w.exec(w.connectAs(a, "app", "postgres", ""), ownerTrapSQL)
	const isSuper = "SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname OPERATOR(pg_catalog.=) 'app'"
	out, err := w.connectAs(a, "boss", "postgres", "").Exec(w.ctx, "BEGIN; SELECT pg_conf_load_time()::text; "+isSuper+"; ROLLBACK").ReadAll()
	if err != nil || string(out[2].Rows[0][0]) != "t" {
		w.t.Fatalf("the trap does not work: %v", err)
	}
	w.restartPrimary(a)
	if got := w.sql(a, isSuper); got[0][0] != "f" {
		w.t.Fatal("the owner of the database has become a superuser")
	}
	w.exec(w.connectAs(a, "app", "postgres", ""), ownerNuisanceSQL)
	if a.imageMajor >= 17 { // parallel workers read these two before they take over ours
		w.exec(w.connectAs(a, "app", "template1", ""), "ALTER DATABASE postgres SET transaction_timeout = 1; ALTER DATABASE postgres SET debug_parallel_query = on")
	}
	w.restartPrimary(a)
	w.exec(w.connectAs(a, "boss", "template1", ""), "ALTER ROLE pgquorum_local RENAME TO other")
	_, err = a.EnsureRoles(w.ctx) // our session lives on
	w.must(err)
	w.restartPrimary(a)
}

// noDatabasePostgres: while our sessions are in template1, users can still copy it, and a slow copy is not taken for a
// hung Postgres.
func noDatabasePostgres(w *testCluster, a *node) {
	t := w.t
	w.exec(w.connectAs(a, "boss", "template1", ""), "ALTER DATABASE postgres ALLOW_CONNECTIONS false")
	w.restartPrimary(a)
	w.exec(w.connectAs(a, "boss", "template1", ""), "DROP DATABASE postgres")
	w.restartPrimary(a)

	stop, watched := make(chan struct{}), make(chan error, 1)
	go func() { // as a member does all the time
		for {
			select {
			case <-stop:
				watched <- nil
				return
			case <-time.After(50 * time.Millisecond):
			}
			if _, err := a.Observe(w.ctx); err != nil {
				watched <- err
				return
			}
		}
	}()
	user := w.connectAs(a, "boss", "template1", "")
	w.exec(user, "CREATE DATABASE first TEMPLATE template0")
	w.must(user.Close(w.ctx))
	user = w.connectAs(a, "boss", "first", "") // the session that copies template1 must not be connected to it
	for i := range 3 {
		began := time.Now()
		w.exec(user, fmt.Sprintf("CREATE DATABASE d%d", i))
		t.Logf("created in %v", time.Since(began))
	}
	close(stop)
	w.must(<-watched)

	// Without a session, no other database can be discovered.
	a.databases.surveyMu.Lock()
	closeSessions(a.sessions.pooled)
	a.databases.known = nil
	a.databases.surveyMu.Unlock()
	w.exec(user, "BEGIN; ALTER DATABASE template1 RENAME TO held") // holds the lock that keeps sessions out of it
	for range 3 {
		ctx, cancel := context.WithTimeout(w.ctx, 200*time.Millisecond)
		if _, err := a.Observe(ctx); !errors.Is(err, ErrTemplateBusy) {
			t.Errorf("asked while template1 is locked: %v", err)
		}
		cancel()
	}
	out, err := user.Exec(w.ctx, "SELECT count(*) FROM pg_locks WHERE NOT granted").ReadAll()
	if err != nil || string(out[0].Rows[0][0]) != "1" {
		t.Errorf("%s sessions of ours wait, %v", out[0].Rows[0][0], err)
	}
	w.exec(user, "ROLLBACK")
	w.observeInBackground(a)
	w.exec(user, "CREATE DATABASE postgres")
	w.waitFor("our sessions are back in postgres", func() bool {
		_, err := a.Observe(w.ctx)
		return err == nil && len(w.sql(a, "SELECT FROM pg_stat_activity WHERE datname = 'postgres' AND application_name = 'pgquorum_observer'")) == 1
	})
}

// TestContractMembersAreAdmitted: unknown addresses are refused before a password is asked for. A member's address is
// admitted as soon as AdmitMembers returns, whether the gate is open or closed, and stays admitted when the gate opens
// or closes (PROTOCOL 12.1.b).
func TestContractMembersAreAdmitted(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	var linked []netip.Addr
	n.config.Linked = func() []netip.Addr { return linked }
	const refused, asked = "28000", "28P01" // asked for a password, which is wrong
	from := func(what, address, want string) {
		t.Helper()
		cfg, err := pgconn.ParseConfig(fmt.Sprintf("host=127.0.0.1 port=%d user=pgquorum password=x sslmode=require", n.port))
		w.must(err)
		cfg.RuntimeParams["replication"] = "true"
		cfg.DialFunc = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}).DialContext
		if _, err := pgconn.ConnectConfig(w.ctx, cfg); sqlState(err) != want {
			t.Errorf("%s: %s got %v, want %s", what, address, err, want)
		}
	}
	from("no link", "127.0.0.2", refused)
	linked = []netip.Addr{netip.MustParseAddr("127.0.0.2")}
	w.must(n.AdmitMembers())
	from("a link", "127.0.0.2", asked)
	w.must(n.CloseGateFor(w.ctx, n.config.Applied()))
	from("the gate is closed", "127.0.0.2", asked)
	linked = append(linked, netip.MustParseAddr("127.0.0.3"))
	w.must(n.AdmitMembers())
	from("a link while it is closed", "127.0.0.3", asked)
	if text, err := os.ReadFile(n.confFile("pg_hba.conf")); err != nil || !bytes.Contains(text, []byte("\nhost all,replication all all reject # pgquorum\n# End of")) {
		t.Errorf("the gate is open: %s, %v", text, err)
	}
	w.must(n.OpenGate(w.ctx))
	from("it is open again", "127.0.0.3", asked)
	linked = linked[1:]
	w.must(n.AdmitMembers())
	from("nothing was missing", "127.0.0.2", asked)
	if changed, err := n.RefreshHBA(); err != nil || !changed {
		t.Errorf("refreshed: %t, %v", changed, err)
	}
	from("the link is gone", "127.0.0.2", refused)
}

// lockedRole: whoever may create roles gives one of them to ours, and locks it. Monitoring does not block on that lock,
// and the grant is revoked later.
func lockedRole(w *testCluster, n *node) {
	w.t.Helper()
	w.sql(n, "CREATE ROLE eve LOGIN CREATEROLE")
	eve := w.connectAs(n, "eve", "postgres", "options='-c synchronous_commit=local'")
	w.exec(eve, "CREATE ROLE r; CREATE ROLE r2; GRANT r TO pgquorum")
	w.exec(eve, "BEGIN; GRANT r TO r2; GRANT r TO pgquorum WITH ADMIN OPTION")
	ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
	defer cancel()
	if _, err := n.EnsureRoles(ctx); sqlState(err) != "55P03" {
		w.t.Errorf("while a role is locked: %v", err)
	}
	w.exec(eve, "COMMIT")
	for _, want := range []bool{true, false} {
		if changed, err := n.EnsureRoles(w.ctx); err != nil || changed != want {
			w.t.Errorf("a role was given to ours: changed %v, %v", changed, err)
		}
	}
}

// TestContractLockedCatalog: a session that waits for a lock on pg_authid keeps new sessions out, and does not make
// Postgres seem unresponsive.
func TestContractLockedCatalog(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	_, err := a.Observe(w.ctx)
	w.must(err)
	w.sql(a, "CREATE ROLE boss LOGIN SUPERUSER")
	reader, vacuum, watcher := w.connectAs(a, "boss", "postgres", ""), w.connectAs(a, "boss", "postgres", ""), w.connectAs(a, "boss", "postgres", "")
	waits := func() bool {
		out, err := watcher.Exec(w.ctx, "SELECT count(*) > 0 FROM pg_locks WHERE NOT granted").ReadAll()
		return err == nil && string(out[0].Rows[0][0]) == "t"
	}
	if waits() { // from now on this session need not look up who may ask that
		t.Fatal("somebody waits already")
	}
	w.exec(reader, "BEGIN; SELECT count(*) FROM pg_authid")
	ended := make(chan error, 1)
	go func() {
		_, err := vacuum.Exec(w.ctx, "VACUUM FULL pg_authid").ReadAll()
		ended <- err
	}()
	w.waitFor("VACUUM FULL waits for the lock", waits)
	ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second) // the lock is held for longer
	defer cancel()
	if _, err := a.Observe(ctx); err != nil {
		t.Errorf("it seems unresponsive: %v", err)
	}
	w.waitFor("the blocking session is reported", func() bool {
		l, _ := a.Problems(w.ctx, true) // in the first seconds it proceeds to count the connections, which waits for the lock too
		return strings.Contains(l.Trouble().Summary, "locks pg_authid") && strings.Contains(l.Trouble().Remedy, fmt.Sprintf("'kill %d'", vacuum.PID()))
	})
	w.exec(reader, "COMMIT")
	w.must(<-ended)
}

// leftWithLock returns a standby whose primary was killed while a transaction had locked a catalog, as VACUUM FULL
// does, and a client of that standby. Only a promotion, or WAL of the next primary, ends that lock.
func leftWithLock(w *testCluster, catalog string) (*node, *pgconn.PgConn) {
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(b, a, "b.e1")
	writer, watcher := w.connectAs(a, "postgres", "template1", ""), w.connectAs(b, "postgres", "template1", "")
	locked := func() bool {
		out, err := watcher.Exec(w.ctx, "SELECT FROM pg_locks WHERE relation = '"+catalog+"'::regclass AND mode = 'AccessExclusiveLock'").ReadAll()
		return err == nil && len(out[0].Rows) > 0
	}
	const flush = "SELECT pg_switch_wal()"
	locked() // both read now what they need of the catalogs
	w.exec(writer, flush)
	w.exec(w.connectAs(a, "postgres", "postgres", ""), "BEGIN; LOCK "+catalog)
	w.exec(writer, flush)
	w.waitFor("b has the lock", locked)
	w.must(errors.Join(a.Kill(), a.Gone(w.ctx)))
	return b, watcher
}

// crashedWithLock returns such a standby after it was killed too. Replay takes the lock again.
func crashedWithLock(w *testCluster, catalog string) *node {
	b, _ := leftWithLock(w, catalog)
	w.must(errors.Join(b.Kill(), b.Gone(w.ctx)))
	return b
}

// TestContractCrashWithLockedCatalog: a standby starts, and becomes the next primary, although nobody can log in to
// database postgres. If no login works at all, Start returns, so that it can get an upstream.
func TestContractCrashWithLockedCatalog(t *testing.T) {
	t.Run("of postgres", func(t *testing.T) {
		w := newTestCluster(t)
		b := crashedWithLock(w, "pg_class")
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		w.must(b.Start(ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
		w.waitFor("a new session connects", func() bool {
			_, err := b.execFresh(ctx, "test", "SELECT")
			return err == nil
		})
		w.must(b.CloseGateFor(ctx, StandbySettings()))
		_, err := b.Promote(ctx, 3, b.Position(ctx).Position)
		w.must(err)
		w.waitFor("our sessions are in postgres again", func() bool {
			_, err := b.Observe(ctx)
			return err == nil && w.sql(b, "SELECT current_database()")[0][0] == mainDB
		})
	})
	t.Run("of all databases", func(t *testing.T) {
		w := newTestCluster(t)
		b := crashedWithLock(w, "pg_db_role_setting")
		ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
		defer cancel()
		if err := b.Start(ctx, StartSpec{Recovery: true, Settings: StandbySettings()}); err != nil && !errors.Is(err, ErrNeedsWAL) { // nil: it logged in before replay
			t.Fatal(err)
		}
	})
}

// TestContractPromoteBehindALock: a standby becomes the primary although every login waits, also that of the gate's
// probe (PROTOCOL 1.10.b).
func TestContractPromoteBehindALock(t *testing.T) {
	for _, name := range []string{"it runs", "it starts"} {
		t.Run(name, func(t *testing.T) {
			w := newTestCluster(t)
			b, client := leftWithLock(w, "pg_authid")
			ctx, cancel := context.WithTimeout(w.ctx, 25*time.Second)
			defer cancel()
			if name == "it starts" {
				w.exec(client, "CHECKPOINT") // so that nobody gets in before replay has the lock again
				w.must(errors.Join(b.Kill(), b.Gone(ctx)))
				w.must(b.Start(ctx, StartSpec{Recovery: true, Settings: StandbySettings(), Elected: true}))
			}
			fenced, err := b.Fence(ctx)
			w.must(err)
			w.must(b.CloseGateFor(ctx, StandbySettings()))
			if _, err := client.Exec(ctx, "SELECT").ReadAll(); err == nil {
				t.Error("a session survived closing the gate")
			}
			_, err = b.Promote(ctx, 3, fenced.Position)
			w.must(err)
			w.must(errors.Join(b.AwaitSettings(ctx), b.AwaitGateDrained(ctx), b.OpenGate(ctx)))
			w.exec(w.connectAs(b, "postgres", "postgres", "options='-c synchronous_commit=local'"), "CREATE TABLE t ()")
		})
	}
}

func TestExhaustedConnections(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("n", 0xc)
	w.sql(n, "CREATE ROLE u LOGIN")
	full := false
	for range 30 {
		c, err := pgconn.Connect(w.ctx, fmt.Sprintf("host=%s port=%d user=u dbname=postgres", filepath.Join(w.dir, "n", "sock"), n.port))
		if err != nil {
			if full = sqlState(err) == "53300"; !full {
				t.Fatal(err)
			}
			break
		}
		defer c.Close(w.ctx)
	}
	if _, err := n.Observe(w.ctx); err != nil || !full {
		t.Errorf("observe with every connection taken (%v): %v", full, err)
	}
}

// TestContractLoginsBehindALock: the owner of database postgres locks a catalog there. Our logins do not pile up, and
// we get in elsewhere.
func TestContractLoginsBehindALock(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	locker, watcher := w.connectAs(a, "postgres", "postgres", ""), w.connectAs(a, "postgres", "template1", "")
	w.exec(locker, "BEGIN; LOCK pg_class")
	for range 10 * maxAbandonedLogins {
		ctx, cancel := context.WithTimeout(w.ctx, 200*time.Millisecond)
		_, _ = a.execFresh(ctx, "test", "SELECT")
		cancel()
	}
	out, err := watcher.Exec(w.ctx, "SELECT count(DISTINCT pid) FROM pg_locks WHERE NOT granted").ReadAll()
	w.must(err)
	if n := parseUint(string(out[0].Rows[0][0])); n == 0 || n > maxAbandonedLogins+1 { // autovacuum may wait too
		t.Errorf("%d logins wait", n)
	}
	w.must(a.Checkpoint(w.ctx))
	w.exec(locker, "COMMIT")
	w.waitFor("our sessions are in postgres again", func() bool {
		_, _ = a.Observe(w.ctx)
		out, err := a.execFresh(w.ctx, "test", "SELECT current_database()")
		return err == nil && out[0][0] == mainDB
	})
}
