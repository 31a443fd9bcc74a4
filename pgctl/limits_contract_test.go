// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/procfs"
)

// TestContractSlowReader: a client may take its time with a large result, as pg_dump does when its pipe is full. Only
// standbys have a short limit (PROTOCOL 12.2).
func TestContractSlowReader(t *testing.T) {
	w := newTestCluster(t)
	a, b, _ := w.primaryAndTwoStandbys()
	w.sql(a, "CREATE ROLE reader LOGIN PASSWORD 'slow'")
	result := w.connectAs(a, "reader", "postgres", "host=127.0.0.1 password=slow").ExecParams(w.ctx, "SELECT repeat('x', 1000) FROM generate_series(1, 50000)", nil, nil, nil, nil)
	receivers, err := procfs.OfKind(b.Pid(), procfs.KindReceiver)
	w.must(err)
	w.must(syscall.Kill(receivers[0].PID, syscall.SIGSTOP))

	time.Sleep(12 * time.Second) // the fault: neither of them reads

	if n := w.sql(a, "SELECT count(*) FROM pg_stat_replication")[0][0]; n != "1" {
		t.Errorf("%s of two standbys count as streaming, and one is silent", n)
	}
	if _, err := result.Close(); err != nil {
		t.Errorf("the client is cut off: %v", err)
	}
	if limit := w.sql(a, "SHOW wal_sender_timeout")[0][0]; limit != "1min" {
		t.Errorf("clones and logical consumers have %s to answer", limit)
	}
}

// TestContractSlowLogins: a login takes longer than a gateway waits for the answer about a password. The session for
// these answers is opened all the same, and only once: each one that is given up would make the next login slower
// still.
func TestContractSlowLogins(t *testing.T) {
	w := newTestCluster(t)
	a, _, _ := w.primaryAndTwoStandbys()
	c := w.connectAs(a, "postgres", "postgres", "")
	w.exec(c, "CREATE ROLE app LOGIN PASSWORD 'secret'")
	w.exec(c, "ALTER SYSTEM SET post_auth_delay = 2")
	w.exec(c, "SELECT pg_reload_conf()")
	w.must(poll(w.ctx, 10*time.Millisecond, func() (bool, error) { return w.sql(a, "SHOW post_auth_delay")[0][0] == "2s", nil }))
	ask := func() (string, error) {
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		return a.Verifier(ctx, "app")
	}
	var clients sync.WaitGroup
	for range 8 {
		clients.Go(func() { _, _ = ask() }) // most of them cannot get an answer in time
	}
	clients.Wait()
	if stored, err := ask(); stored == "" {
		t.Errorf("the next client gets no answer either: %v", err)
	}
}

// TestContractStartWithoutWAL: a start that needs WAL ends if the upstream does not send any. Then the node asks its
// upstream again, and learns why.
func TestContractStartWithoutWAL(t *testing.T) {
	w := newTestCluster(t)
	a, b, _ := w.primaryAndTwoStandbys()
	c := w.connectAs(a, "postgres", "postgres", "")
	w.exec(c, "BEGIN")
	for i := range 70 { // see TestContractManySubtransactions
		w.exec(c, fmt.Sprintf("SAVEPOINT s%d; INSERT INTO t VALUES (%d)", i, i))
	}
	w.must(errors.Join(b.Kill(), b.Gone(w.ctx), b.Clone(w.ctx, a.source(), 0, nil)))
	w.sql(a, "SELECT pg_drop_replication_slot('"+SlotName(b.inc)+"')") // from now on every WAL receiver is refused

	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	started := make(chan error, 1)
	go func() { started <- b.Start(ctx, StartSpec{Recovery: true, Settings: StandbySettings()}) }()
	w.waitFor("b wants WAL", func() bool {
		receivers, _ := procfs.OfKind(b.Pid(), procfs.KindReceiver)
		return len(receivers) > 0
	})
	w.must(b.SetUpstream("127.0.0.1", a.port, "b.e1"))
	if err := <-started; !errors.Is(err, ErrNeedsWAL) {
		t.Fatalf("its start says %v", err)
	}
}

// TestContractDatabasePostgres: what docs/dump.md says about the database in which our sessions and grants are.
func TestContractDatabasePostgres(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	dump := func(args ...string) string {
		out, err := a.runTool(w.ctx, toolSpec{name: "pg_dump", env: []string{"PGPASSWORD=p"}, args: append(args, "-U", "postgres", "-h", "127.0.0.1", "-p", fmt.Sprint(a.port))})
		w.must(err)
		return out
	}
	if all, without := dump(), dump("-N", "pg_catalog"); !strings.Contains(all, "TO pgquorum") || strings.Contains(without, "TO pgquorum") {
		t.Errorf("a dump:\n%s\nwithout pg_catalog:\n%s", all, without)
	}
	w.exec(w.connectAs(a, "postgres", "template1", ""), "DROP DATABASE postgres WITH (FORCE)")
}

// TestContractSlotsExhausted: users' slots have exhausted max_replication_slots. That keeps a new member out, and the
// node reports it.
func TestContractSlotsExhausted(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	told := func(members ...cluster.SlotTarget) bool {
		why, err := a.ReplicationBlocker(w.ctx, members)
		w.must(err)
		return why != ""
	}
	w.ensureSlots(a, activeMember(0xc))
	if told(activeMember(0xb), activeMember(0xc)) {
		t.Error("it complains while there are places")
	}
	w.sql(a, "SELECT pg_create_physical_replication_slot('theirs' || i) FROM generate_series(2, current_setting('max_replication_slots')::int) i")
	w.ensureSlots(a, activeMember(0xb), activeMember(0xc))
	if with, without := told(activeMember(0xc)), told(activeMember(0xb), activeMember(0xc)); with || !without {
		t.Errorf("it complains for a member with a slot: %t; for one without: %t", with, without)
	}
	if _, err := a.TerminateSender(w.ctx, SlotName(0xb)); sqlState(err) != "53400" {
		t.Errorf("the new member is told %v", err)
	}
}

// TestContractConfigErrors: a line with which Postgres would not start is reported at once, and one that only needs a
// restart is not. With an error in pg_hba.conf the second start works, also if the log goes elsewhere.
func TestContractConfigErrors(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	with := func(file, line string) (undo func()) {
		old, err := os.ReadFile(file)
		w.must(errors.Join(err, os.WriteFile(file, []byte(string(old)+line+"\n"), 0o600)))
		return func() { w.must(os.WriteFile(file, old, 0o600)) }
	}
	for line, want := range map[string]string{"work_men = 8MB": "unrecognized", "work_mem = 8 MB": "syntax error", "max_files_per_process = 4G": "could not be applied",
		"Work_Mem = 64mb": "could not be applied", "wal_buffers = 1MB": "", "default_text_search_config = 'of.another_database'": ""} {
		undo := with(a.dataFile("postgresql.conf"), line)
		if why, err := a.ReplicationBlocker(w.ctx, nil); err != nil || !strings.Contains(why, want) || want == "" && why != "" {
			t.Errorf("%s: %q, %v", line, why, err)
		}
		undo()
		if why, err := a.ReplicationBlocker(w.ctx, nil); err != nil || why != "" {
			t.Errorf("without %s: %q, %v", line, why, err)
		}
	}
	for _, line := range []string{"", "host all all 10.0.0.0/8 scram-sha256"} {
		with(a.userFile("pg_hba.conf"), line)
		_, err := a.RefreshHBA()
		w.must(err)
		_, err = a.CheckHBA(w.ctx)
		w.must(err)
	}
	_, err := a.Stop(w.ctx, StopSpec{})
	w.must(err)
	a.hba.recheck() // as after a start of the container
	with(a.dataFile("postgresql.conf"), "logging_collector = on")
	if a.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}) == nil {
		t.Fatal("the mistake has no effect")
	}
	w.must(a.Gone(w.ctx))
	w.must(a.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
}

// TestContractRestoredTablespace: a restore leaves no tablespace inside the data directory, because no standby would
// start with it. Nor does a subscription run.
func TestContractRestoredTablespace(t *testing.T) {
	w := newTestCluster(t)
	old, a := w.initPrimary("old", 0xc), w.node("a", 0xa)
	c := w.connectAs(old, "postgres", "postgres", "")
	for _, sql := range []string{"SET allow_in_place_tablespaces = on", "CREATE TABLESPACE late LOCATION ''", "CREATE TABLE t TABLESPACE late AS SELECT 7 AS n",
		"CREATE SUBSCRIPTION s CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false)", "ALTER SUBSCRIPTION s ENABLE"} {
		w.exec(c, sql)
	}
	_, err := old.Stop(w.ctx, StopSpec{})
	w.must(err)
	w.must(a.Restore(w.ctx, func(_ context.Context, dir string, _ func(uint32, string) (string, error)) ([]string, func() error, error) {
		return nil, func() error { return nil }, os.CopyFS(dir, os.DirFS(old.opt.DataDir))
	}))
	w.must(a.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	if got := w.sql(a, "SELECT n, subenabled FROM public.t, pg_subscription"); got[0][0] != "7" || got[0][1] != "f" {
		t.Errorf("the table has, and the subscription runs: %q", got)
	}
}

// TestContractUnauthenticatedSenders shows a known defect (docs/security.md): Postgres assigns a WAL sender slot before it
// asks for a password, so unauthenticated clients can keep standbys out. Invert this when it is fixed.
func TestContractUnauthenticatedSenders(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	standby := func() error {
		c, err := pgconn.Connect(w.ctx, fmt.Sprintf("host=127.0.0.1 port=%d user=pgquorum password=%s replication=true sslmode=require", a.port, string(a.creds().Replication)))
		if err != nil {
			return err
		}
		return c.Close(w.ctx)
	}
	var strangers []net.Conn
	for range parseUint(w.sql(a, "SHOW max_wal_senders")[0][0]) {
		c, err := net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", a.port))
		w.must(err)
		strangers = append(strangers, c)
		f := pgproto3.NewFrontend(c, c)
		f.Send(&pgproto3.StartupMessage{ProtocolVersion: 3 << 16, Parameters: map[string]string{"user": "nobody", "replication": "database"}})
		w.must(f.Flush())
		m, err := f.Receive()
		if _, asked := m.(*pgproto3.AuthenticationSASL); !asked {
			t.Fatalf("a stranger is not asked for a password: %+v, %v", m, err)
		}
	}
	if err := standby(); sqlState(err) != codeTooManyConnections {
		t.Errorf("a standby is not kept out: %v", err)
	}
	for _, c := range strangers {
		w.must(c.Close())
	}
	w.waitFor("a standby gets in when they have left", func() bool { return standby() == nil })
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
