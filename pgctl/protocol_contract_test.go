// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/guc"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/procfs"
	"github.com/pgquorum/pgquorum/pgctl/upstream"
)

// connectUser opens a session of a user's.
func (w *testCluster) connectUser(n *node) *pgconn.PgConn {
	w.t.Helper()
	c, err := pgconn.Connect(w.ctx, fmt.Sprintf("host=%s port=%d user=u dbname=postgres", filepath.Join(w.dir, n.name, "sock"), n.port))
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

func (w *testCluster) exec(c *pgconn.PgConn, sql string) {
	w.t.Helper()
	if _, err := c.Exec(w.ctx, sql).ReadAll(); err != nil {
		w.t.Fatalf("%s: %v", sql, err)
	}
}

// alterSystem is not for a transaction, which several statements at once are.
func (w *testCluster) alterSystem(n *node, setting string) {
	w.t.Helper()
	if _, err := n.execFresh(w.ctx, "test", "ALTER SYSTEM SET "+setting); err != nil {
		w.t.Fatal(err)
	}
}

// TestContractSettleFromAsync: a statement that runs since before the reload keeps its synchronous_commit, so the
// change from async waits for it, and for no other (PROTOCOL 3.3.f).
func TestContractSettleFromAsync(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("n", 0x11)
	w.sql(n, "CREATE ROLE u LOGIN SUPERUSER")
	w.must(n.Apply(w.ctx, Settings{SyncCommit: "local"}))
	w.must(n.AwaitSettings(w.ctx))
	holder := w.connectUser(n)
	w.exec(holder, "SELECT pg_advisory_lock(7)")
	waiting := func(key string, others int) {
		t.Helper()
		c := w.connectUser(n)
		go func() { _, _ = c.Exec(w.ctx, "SELECT pg_advisory_lock("+key+")").ReadAll() }()
		w.waitFor("a statement runs", func() bool {
			return w.sql(n, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'")[0][0] == fmt.Sprint(others+1)
		})
	}
	waiting("7", 0)
	w.must(n.Apply(w.ctx, Settings{}))
	ctx, cancel := context.WithTimeout(w.ctx, 2*time.Second)
	defer cancel()
	if _, err := n.Settle(ctx, SettleSpec{FromAsync: true, NoBarrier: true}); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "running statements") {
		t.Fatalf("settled beside a statement of before: %v", err)
	}
	if _, err := n.Settle(w.ctx, SettleSpec{NoBarrier: true}); err != nil {
		t.Fatal(err)
	}
	w.exec(holder, "SELECT pg_advisory_lock(8)")
	waiting("8", 1) // it began after the reload
	w.exec(holder, "SELECT pg_advisory_unlock(7)")
	if _, err := n.Settle(w.ctx, SettleSpec{FromAsync: true, NoBarrier: true}); err != nil {
		t.Fatal(err)
	}
}

// TestContractSettleFromZero: what makes commits wait is set by the checkpointer before it begins a second checkpoint,
// so the change from k = 0 has two made (PROTOCOL 3.3.e, E4).
func TestContractSettleFromZero(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("n", 0x12)
	logged := func(word string) int {
		text, err := os.ReadFile(filepath.Join(w.dir, "n", "log"))
		w.must(err)
		return strings.Count(string(text), "checkpoint "+word+": ")
	}
	for zero, want := range map[bool]int{true: 2, false: 0} {
		w.waitFor("the log is whole", func() bool { return logged("starting") == logged("complete") })
		before := logged("starting")
		if _, err := n.Settle(w.ctx, SettleSpec{FromZero: zero, NoBarrier: true}); err != nil {
			t.Fatal(err)
		}
		w.sql(n, "CHECKPOINT")
		w.waitFor("checkpoints are logged", func() bool { return logged("starting") > before+want && logged("starting") == logged("complete") })
		if got := logged("starting") - before - 1; got != want {
			t.Errorf("from zero %v: %d checkpoints", zero, got)
		}
	}
}

// TestContractReaderIsEnded: behind a reader, or a pause, no WAL receiver starts again. ResumeReplay makes way, and the
// standby streams (PROTOCOL 5.5.g).
func TestContractReaderIsEnded(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	w.sql(a, "CREATE ROLE u LOGIN SUPERUSER; CREATE TABLE t (x int)")
	w.alterSystem(a, "max_standby_streaming_delay = -1") // the copy has it too
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(b, a, "b.e1")
	for i, block := range []func(){
		func() {
			w.exec(w.connectUser(b), "BEGIN; SELECT count(*) FROM t")
			w.sql(a, "DROP TABLE t")
			w.waitFor("replay waits for the reader", func() bool {
				rows, err := b.execFresh(w.ctx, "test", "SELECT wait_event_type FROM pg_stat_activity WHERE backend_type = 'startup'")
				return err == nil && rows[0][0] == "Lock"
			})
		},
		func() {
			_, err := b.execFresh(w.ctx, "test", "SELECT pg_wal_replay_pause()")
			w.must(err)
			w.waitFor("replay is paused", func() bool {
				w.sql(a, "CREATE TABLE IF NOT EXISTS more (x int); INSERT INTO more VALUES (1)")
				rows, err := b.execFresh(w.ctx, "test", "SELECT pg_get_wal_replay_pause_state(), pg_last_wal_receive_lsn() > pg_last_wal_replay_lsn()")
				return err == nil && rows[0][0] == "paused" && rows[0][1] == "t"
			})
		},
	} {
		block()
		if f, err := b.Fence(w.ctx); err != nil || !f.Known {
			t.Fatal(f, err)
		}
		w.must(b.SetUpstream("127.0.0.1", a.port, fmt.Sprintf("b.e%d", i+2)))
		if r, err := b.ReceiverStatus(w.ctx); err != nil || r.State == "streaming" {
			t.Fatalf("it streams although replay is blocked: %+v %v", r, err)
		}
		if ended, err := b.ResumeReplay(w.ctx); err != nil || ended != 1-i {
			t.Fatalf("case %d: %d sessions ended: %v", i, ended, err)
		}
		w.waitFor("it streams", func() bool {
			r, err := b.ReceiverStatus(w.ctx)
			return err == nil && r.State == "streaming"
		})
	}
}

// TestContractHigherLimits: when the primary's limits are raised, Postgres stops the replay of its standbys. They start
// again with as much, and so does one that asks for less itself (PROTOCOL 12.3).
func TestContractHigherLimits(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	follow := func(want string) {
		t.Helper()
		w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
		w.follow(b, a, "b.e1")
		if got := w.sql(b, "SHOW max_worker_processes")[0][0]; got != want {
			t.Errorf("the standby has %s, want %s", got, want)
		}
	}
	follow("8")
	w.alterSystem(a, "max_worker_processes = 11")
	if _, err := a.Stop(w.ctx, StopSpec{}); err != nil {
		t.Fatal(err)
	}
	w.must(a.Start(w.ctx, StartSpec{}))
	w.waitFor("the standby ends, to start with more", func() bool {
		_, _ = b.Observe(w.ctx)
		return !b.Running()
	})
	b.args.Keep = append(b.args.Keep, "-c", "max_worker_processes=9") // which wins over every file
	b.args.Settings = append(b.args.Settings, guc.Setting{Name: "max_worker_processes", Value: "9"})
	follow("11")
	if _, err := b.execFresh(w.ctx, "test", "SELECT pg_wal_replay_pause()"); err != nil {
		t.Fatal(err)
	}
	w.waitFor("replay is paused by hand", func() bool {
		s, err := b.Observe(w.ctx)
		return err == nil && s.Paused
	})
	if s, err := b.Observe(w.ctx); err != nil || !s.Paused {
		t.Errorf("a pause by hand is ended: %+v, %v", s, err)
	}
}

// TestContractCertificateWithoutDigest: with an Ed25519 certificate on the primary nobody can replicate, for libpq
// finds no digest for the channel binding (E55, PROTOCOL 12.2.c).
func TestContractCertificateWithoutDigest(t *testing.T) {
	w := newTestCluster(t)
	public, private, err := ed25519.GenerateKey(rand.Reader)
	w.must(err)
	tmpl := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "x"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, public, private)
	w.must(err)
	raw, err := x509.MarshalPKCS8PrivateKey(private)
	w.must(err)
	w.cert = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	w.key = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: raw})
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	err = b.Clone(w.ctx, a.source(), 0, nil)
	if err == nil || !strings.Contains(err.Error(), "digest") {
		t.Fatalf("cloned over TLS by Ed25519: %v", err)
	}
	t.Log(err)
}

// TestContractSourceSettings: what was set on the source by ALTER SYSTEM comes with a clone. Of upstream and quorum the
// copy shows what it was told here (PROTOCOL 8.2).
func TestContractSourceSettings(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	for _, s := range []string{"primary_conninfo = 'host=evil'", "primary_slot_name = 'other'", "synchronous_standby_names = ''", "work_mem = '5MB'"} {
		w.alterSystem(a, s)
	}
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	rows, err := b.execFresh(w.ctx, "test", `SELECT current_setting('primary_conninfo'), current_setting('primary_slot_name'),
		current_setting('synchronous_standby_names') <> '', current_setting('work_mem'), current_setting('config_file')`)
	w.must(err)
	if r := rows[0]; r[0] != "service=pgquorum dbname=postgres" || r[1] != SlotName(b.inc) || r[2] != "t" || r[3] != "5MB" || r[4] != b.confFile("postgresql.conf") {
		t.Errorf("%q", r)
	}
	w.follow(b, a, "b.e1")
}

// TestContractStartOverAGap: a standby holds WAL of an assigned timeline, which is not the number after its own, and
// was killed before its control file says so. Recovery counts timelines up from there: without a stub for the number
// between it ends at the old one (PROTOCOL 5.5.f, 5.6.b).
func TestContractStartOverAGap(t *testing.T) {
	w := newTestCluster(t)
	a, b, c := w.initPrimary("a", 0xa), w.node("b", 0xb), w.node("c", 0xc)
	w.sql(a, "CREATE TABLE t (x int)")
	for _, n := range []*node{b, c} {
		w.ensureSlots(a, activeMember(b.inc), activeMember(c.inc))
		w.must(n.Clone(w.ctx, a.source(), 0, nil))
		w.must(n.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
		w.follow(n, a, n.name+".e1")
	}
	w.must(errors.Join(a.Kill(), a.Gone(w.ctx)))
	f, err := b.Fence(w.ctx)
	w.must(err)
	w.ensureSlots(b, activeMember(c.inc))
	_, err = b.Promote(w.ctx, 3, f.Position)
	w.must(err)
	_, err = c.Fence(w.ctx)
	w.must(err)
	w.follow(c, b, "c.e2")
	w.sql(b, "INSERT INTO t VALUES (1)")
	end := parseLSN(w.sql(b, "SELECT pg_current_wal_flush_lsn()")[0][0])
	w.waitFor("c has it", func() bool {
		r, err := c.ReceiverStatus(w.ctx)
		return err == nil && r.Timeline == 3 && r.Flushed >= end
	})
	w.must(errors.Join(b.Kill(), c.Kill(), b.Gone(w.ctx), c.Gone(w.ctx)))
	down := c.Position(w.ctx)
	d, err := c.Disk(w.ctx)
	if err != nil || !down.Known || down.Position.Timeline != 3 || d.Control.Timeline() != 1 {
		t.Fatalf("down at %+v, control file on timeline %d, %v", down, d.Control.Timeline(), err)
	}

	w.must(c.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	if n := w.sql(c, "SELECT count(*) FROM t")[0][0]; n != "1" {
		t.Errorf("recovery did not come to timeline 3: %s rows", n)
	}
	up, err := c.Fence(w.ctx)
	if err != nil || up.Position != down.Position {
		t.Fatalf("up at %+v, was down at %+v: %v", up, down, err)
	}
	if p, err := c.Promote(w.ctx, 5, up.Position); err != nil || p.Switch != up.Position.LSN {
		t.Fatalf("promoted: %+v, %v", p, err)
	}
	if n := w.sql(c, "SELECT count(*) FROM t")[0][0]; n != "1" {
		t.Errorf("%s rows after the promotion", n)
	}
}

// TestContractManySubtransactions: while a transaction with more than 64 subtransactions is open, Postgres opens no
// standby that was started behind its beginning. It needs WAL of its primary, or a promotion.
func TestContractManySubtransactions(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	w.sql(a, "CREATE TABLE t (x int)")
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(b, a, "b.e1")
	c := w.connectAs(a, "postgres", "postgres", "")
	w.exec(c, "BEGIN")
	for i := range 70 {
		w.exec(c, fmt.Sprintf("SAVEPOINT s%d; INSERT INTO t VALUES (%d)", i, i))
	}
	w.must(a.Checkpoint(w.ctx))
	end := parseLSN(w.sql(a, "SELECT pg_current_wal_flush_lsn()")[0][0])
	w.waitFor("b has replayed the checkpoint", func() bool {
		s, err := b.Observe(w.ctx)
		return err == nil && s.Replay >= end
	})
	w.must(b.Checkpoint(w.ctx))
	_, err := b.Stop(w.ctx, StopSpec{Timeout: 10 * time.Second})
	w.must(err)
	down := b.Position(w.ctx)
	if err := b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}); !errors.Is(err, ErrNeedsWAL) {
		t.Fatalf("its start says %v", err)
	}
	w.must(errors.Join(b.Kill(), b.Gone(w.ctx), a.Kill(), a.Gone(w.ctx)))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings(), Elected: true}))
	up, err := b.Fence(w.ctx)
	if err != nil || !up.Known || up.Position != down.Position {
		t.Fatalf("up at %+v, was down at %+v: %v", up, down, err)
	}
	w.must(b.CloseGateFor(w.ctx, StandbySettings()))
	if p, err := b.Promote(w.ctx, 3, up.Position); err != nil || p.Switch != up.Position.LSN {
		t.Fatalf("promoted: %+v, %v", p, err)
	}
	if _, err := pgconn.Connect(w.ctx, fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres sslmode=disable", b.port)); sqlState(err) != "28000" {
		t.Errorf("before the gate is open a client gets %v", err)
	}
	w.must(b.OpenGate(w.ctx))
	if n := w.sql(b, "SELECT count(*) FROM t")[0][0]; n != "0" {
		t.Errorf("%s rows of a transaction that was open", n)
	}
}

// TestContractForeignPostmaster: an official image that is started on the volume of a running server replaces its pid file. Ours
// ends at once, and does not start again while the other one may run.
func TestContractForeignPostmaster(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	if n.KillIfForeignPostmaster() {
		t.Fatal("a healthy server is ended")
	}
	pid := n.dataFile("postmaster.pid")
	w.must(os.WriteFile(pid, []byte("1\n/var/lib/postgresql/18/docker\n1798143107\n5432\n"), 0o600))
	if !n.KillIfForeignPostmaster() {
		t.Fatal("another server is not noticed")
	}
	<-n.Exits()
	w.must(n.Gone(w.ctx))
	if err := n.Start(w.ctx, StartSpec{}); err == nil || !exists(pid) {
		t.Fatalf("it starts beside another server: %v", err)
	}
	w.must(os.Remove(pid))
	outside := func(want bool) {
		t.Helper()
		if d, err := n.Disk(w.ctx); err != nil || d.Outside != want {
			t.Errorf("somebody else has written to the data: %t, want %t (%v)", d.Outside, want, err)
		}
	}
	outside(true)
	w.must(n.Start(w.ctx, StartSpec{})) // as a node does that has the only copy
	outside(false)
}

// checkStuckReceiver: a WAL receiver that does not end is killed after a while, and Postgres ends with it; until then
// nobody knows this node's position (5.2.b).
func checkStuckReceiver(w *testCluster, a, b *node) {
	b.fencer.killAfter = time.Second
	defer func() { b.fencer.killAfter = killAfter }()
	receivers, err := procfs.OfKind(b.Pid(), procfs.KindReceiver)
	w.must(err)
	if len(receivers) != 1 {
		w.t.Fatalf("receivers: %v", receivers)
	}
	w.must(syscall.Kill(receivers[0].PID, syscall.SIGSTOP))
	begun := time.Now()
	if _, err := b.Fence(w.ctx); !errors.Is(err, upstream.ErrReceiverAlive) {
		w.t.Fatalf("a stopped receiver is fenced: %v", err)
	}
	w.waitFor("postgres to end with its receiver", func() bool {
		_, _ = b.Fence(w.ctx)
		return !b.Running()
	})
	if took := time.Since(begun); took < b.fencer.killAfter {
		w.t.Errorf("killed after %s", took)
	}
	<-b.Exits()
	w.must(b.Kill()) // a crashed postmaster leaves others behind
	w.must(b.Gone(w.ctx))
	if f := b.Position(w.ctx); !f.Known {
		w.t.Errorf("position after that: %+v", f)
	}
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings(), GateClosed: true}))
	w.follow(b, a, "b.e1")
}

// TestOtherLocations: a configuration that was made for one server, as that of supabase/postgres, names places of its
// own. The server starts on our data, with the rules for clients from there, and finds nothing wrong with any line.
func TestOtherLocations(t *testing.T) {
	w := newTestCluster(t)
	n := w.node("n", 0x10)
	dir := filepath.Join(w.dir, "etc")
	w.must(os.Mkdir(dir, 0o700))
	for name, text := range map[string]string{
		"postgresql.conf": fmt.Sprintf("data_directory = '/nowhere'\nhba_file = '%[1]s/pg_hba.conf'\nident_file = '%[1]s/pg_ident.conf'\n", dir),
		"pg_hba.conf":     "local all all trust\nhost all nobody 192.0.2.7/32 reject\n", "pg_ident.conf": "",
	} {
		w.must(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	n.opt.ServerArgs = append(n.opt.ServerArgs, "-c", "config_file="+filepath.Join(dir, "postgresql.conf"))
	var err error
	n.args, err = conf.ParseArgs(n.opt.ServerArgs)
	w.must(err)
	w.must(n.Init(w.ctx))
	w.must(n.Prepare(w.ctx))
	w.must(n.Start(w.ctx, StartSpec{}))
	got := w.sql(n, "SELECT current_setting('data_directory'), (SELECT count(*) FROM pg_file_settings WHERE error IS NOT NULL), "+
		"(SELECT count(*) FROM pg_hba_file_rules WHERE address = '192.0.2.7')")
	if want := "[[" + n.opt.DataDir + " 0 1]]"; fmt.Sprint(got) != want {
		t.Errorf("the server has %v, not %s", got, want)
	}
}
