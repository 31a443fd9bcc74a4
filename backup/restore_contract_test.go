// SPDX-License-Identifier: Apache-2.0

//go:build contract

package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/data/restored"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/wal"
	"github.com/pgquorum/pgquorum/tools/needs"
)

var shippedPartialInterval, shippedProbeWait = partialInterval, probeWait

// TestMain is restore_command too.
func TestMain(m *testing.M) {
	if len(os.Args) == 5 && os.Args[1] == "wal-get" {
		code, err := FetchWAL(context.Background(), os.Args[2], os.Args[3], os.Args[4])
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		os.Exit(code)
	}
	partialInterval, probeWait = 100*time.Millisecond, 0
	os.Exit(m.Run())
}

// labArchiver is an Archiver for a lab server, which is a cluster by itself.
type labArchiver struct {
	*Archiver
	server       *pgtest.Server
	clusterState ClusterState
	stop         func()

	mu     sync.Mutex
	last   cluster.Archive
	doings string // all activities that it has reported, one a line
}

func startArchiver(t *testing.T, s *pgtest.Server, b bucket.Bucket, timeline cluster.Timeline, before cluster.History, setup ...func(*labArchiver)) *labArchiver {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	a := &labArchiver{server: s, clusterState: ClusterState{
		Cluster: "0123456789abcdef", Self: 1, Primary: true, Timeline: timeline, Before: before, Server: basebackup.Server{Dir: s.Lab.Dir, Port: s.Port},
	}}
	a.Archiver = &Archiver{
		Keep: 24 * time.Hour, Cluster: "lab", Node: s.Name, DataDir: s.Data, TrialDir: s.Data + ".trial", Program: self,
		Bucket: b, Log: slog.New(slog.NewTextHandler(t.Output(), nil)), Run: postgresRunner(s.Lab),
		Tell: func(c cluster.Archive) { a.mu.Lock(); a.last, a.doings = c, a.doings+c.Doing+"\n"; a.mu.Unlock() },
	}
	for _, change := range setup {
		change(a)
	}
	var done sync.WaitGroup
	done.Go(func() { a.Serve(ctx)() })
	a.stop = func() { cancel(); done.Wait() }
	t.Cleanup(a.stop)
	return a
}

func (a *labArchiver) lastStatus() cluster.Archive {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.last
}

// ship waits until the archive has all that is committed.
func (a *labArchiver) ship(t *testing.T) {
	t.Helper()
	at, err := cluster.ParseLSN(a.server.One("select pg_current_wal_flush_lsn()"))
	if err != nil {
		t.Fatal(err)
	}
	a.clusterState.End = at
	a.SetState(a.clusterState)
	if !pgtest.Poll(40*time.Second, func() bool { return a.lastStatus().Sent >= at }) {
		t.Fatalf("the archive has not got the WAL up to %s: %+v", at, a.lastStatus())
	}
}

func postgresRunner(l *pgtest.Lab) func(context.Context, []string, string) (string, error) {
	return func(ctx context.Context, args []string, input string) (string, error) {
		c := exec.CommandContext(ctx, filepath.Join(l.Bin, "postgres"), args...)
		var errs bytes.Buffer
		c.Stdin, c.Stderr = strings.NewReader(input), &errs
		out, err := c.Output()
		if err != nil {
			err = fmt.Errorf("%w: %s", err, errs.String())
		}
		return string(out), err
	}
}

// mustRestore restores a recovery target and returns the rows of table t.
func mustRestore(t *testing.T, l *pgtest.Lab, b bucket.Bucket, m RecoveryTarget) string {
	t.Helper()
	rows, err := restore(t, l, b, m)
	if err != nil {
		t.Fatal(err)
	}
	return rows
}

// restore is mustRestore for a recovery that may fail. It prefers this package's error to that of Postgres.
func restore(t *testing.T, l *pgtest.Lab, b bucket.Bucket, m RecoveryTarget) (string, error) {
	t.Helper()
	p, err := PlanRestore(t.Context(), b, m)
	if err != nil {
		t.Fatal(err)
	}
	return restoreAt(t, l, p)
}

func restoreAt(t *testing.T, l *pgtest.Lab, p *RestorePlan) (string, error) {
	t.Helper()
	program, _ := os.Executable()
	d := &restored.Dir{Path: filepath.Join(l.Dir, fmt.Sprintf("r%d", l.Rand.Uint32())), Run: postgresRunner(l)}
	if err := os.Mkdir(d.Path, 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := p.Replay(t.Context(), d, program, ""); err != nil {
		return "", err
	}
	out, err := d.Query(t.Context(), "postgres", "SELECT 'rows ' || string_agg(what, ' ' ORDER BY n) || ' end' FROM public.t\n")
	_, rows, _ := strings.Cut(out, `"rows `)
	rows, _, _ = strings.Cut(rows, ` end"`)
	return rows, err
}

func serverTime(s *pgtest.Server) time.Time {
	at, err := time.Parse("2006-01-02 15:04:05.999999-07", s.One("select clock_timestamp()"))
	if err != nil {
		s.Lab.T.Fatal(err)
	}
	return at
}

// createArchiveSlot keeps a checkpoint from recycling WAL that is not archived. Every node of a cluster has that slot.
const createArchiveSlot = "select pg_create_physical_replication_slot('" + cluster.ArchiveSlot + "', true)"

// startPrimary starts a server with small WAL segments, and with the role and the slot that an archiver needs.
func startPrimary(l *pgtest.Lab, settings string, initdbArgs ...string) *pgtest.Server {
	p := l.Init("p", "full_page_writes=on\n"+settings, append(initdbArgs, "--wal-segsize=1")...)
	p.Start()
	p.One("create role " + conf.LocalRole + " superuser login replication; " + createArchiveSlot)
	return p
}

// TestContractRestore: point-in-time recovery works, also across a failover, and never replays a failed primary's
// unacknowledged WAL. The restore test passes, and a primary archives its last WAL at shutdown.
func TestContractRestore(t *testing.T) {
	needs.Declare(t, needs.Long)
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		b, err := bucket.Open("file://"+t.TempDir(), bucket.Credentials{})
		if err != nil {
			t.Fatal(err)
		}
		p := startPrimary(l, "", "--data-checksums")
		space := filepath.Join(l.Dir, "space")
		if err := os.Mkdir(space, 0o700); err != nil {
			t.Fatal(err)
		}
		c := p.Conn()
		pgtest.Query(t, c, "create tablespace elsewhere location '"+space+"'")
		odd := "a\n\"name nowhere end\"b"
		if l.Version >= 19 { // which refuses a line break
			odd = strings.ReplaceAll(odd, "\n", " ")
		}
		pgtest.Query(t, c, "create database "+conf.QuoteIdent(odd))
		p.One("create table t (n serial, what text) tablespace elsewhere; insert into t (what) values ('first'); select 1")
		a := startArchiver(t, p, b, 1, nil)
		a.ship(t)
		pgtest.Wait(t, "a base backup was taken and tested", 2*time.Minute, func() bool {
			a.ship(t)
			return a.lastStatus().Last != nil && a.lastStatus().Tried != 0
		})
		if x := a.lastStatus(); x.AllProblems().Trouble().String() != "" || x.Doing != "" {
			t.Fatalf("%+v", x)
		}
		a.mu.Lock()
		for _, step := range []string{"copying the data", "restore test, downloading the base backup", "restore test, replaying WAL"} {
			if !regexp.MustCompile(step + `: [\d.]+ of [\d.]+ [kM]B`).MatchString(a.doings) {
				t.Errorf("no bytes were shown for %q:\n%s", step, a.doings)
			}
		}
		a.mu.Unlock()
		p.One("insert into t (what) values ('second'); select pg_switch_wal()")
		moment := serverTime(p)
		p.One("insert into t (what) select 'third' from pg_sleep(0.01); select 1")
		a.ship(t)
		if got := mustRestore(t, l, b, RecoveryTarget{Time: moment}); got != "first second" {
			t.Errorf("%s: %q", moment, got)
		}
		if got := mustRestore(t, l, b, RecoveryTarget{}); got != "first second third" {
			t.Errorf("latest: %q", got)
		}
		before := RecoveryTarget{Time: moment.Add(-time.Hour)}
		if _, err := PlanRestore(t.Context(), b, before); err == nil || !strings.Contains(err.Error(), "is before the first backup") {
			t.Errorf("before the first base backup: %v", err)
		}
		pgtest.Query(t, c, "alter table t set tablespace pg_default")
		pgtest.Query(t, c, "drop tablespace elsewhere")
		failover(t, l, b, a, moment)
	})
}

// TestContractBeforeDropDatabase: a database dropped after the target time is restored, even if nothing was committed
// in between. DROP DATABASE deletes before it commits, and Postgres checks only commit times.
func TestContractBeforeDropDatabase(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		b, err := bucket.Open("file://"+t.TempDir(), bucket.Credentials{})
		if err != nil {
			t.Fatal(err)
		}
		p := startPrimary(l, "autovacuum=off\n")
		c := p.Conn()
		pgtest.Query(t, c, "create database first")
		pgtest.Query(t, c, "create database second")
		pgtest.Query(t, c, `create view t as select oid as n, datname as what from pg_database where datname in ('first', 'second') and datconnlimit <> -2
			and (pg_stat_file('base/' || oid || '/PG_VERSION', true)).size > 0 union all select 4294967295::oid, count(*)::name from pg_tables where tablename like 'many%'`)
		a := startArchiver(t, p, b, 1, nil)
		pgtest.Wait(t, "a base backup was taken", 2*time.Minute, func() bool {
			a.ship(t)
			return a.lastStatus().Last != nil
		})
		behindBase := serverTime(p)
		pgtest.Query(t, c, "drop database first")
		pgtest.Query(t, c, "do $$ begin for i in 1..200 loop execute format('create table many%s ()', i); end loop; end $$") // a commit of several pages
		behindCommit := serverTime(p)
		p.One("select pg_switch_wal()")
		pgtest.Query(t, c, "drop database second")
		a.ship(t)
		for moment, want := range map[time.Time]string{behindBase: "first second 0", behindCommit: "second 200"} {
			if got := mustRestore(t, l, b, RecoveryTarget{Time: moment}); got != want {
				t.Errorf("%s: %q, want %q", moment, got, want)
			}
		}
	})
}

// TestContractPreparedTransaction: one that was prepared by the target time is restored, although no commit followed it by
// then. The backups are encrypted.
func TestContractPreparedTransaction(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		key, _ := age.GenerateX25519Identity()
		b, err := bucket.Open("file://"+t.TempDir(), bucket.Credentials{AgeKeys: key.String()})
		if err != nil {
			t.Fatal(err)
		}
		p := startPrimary(l, "autovacuum=off\nmax_prepared_transactions=2\n")
		c := p.Conn()
		pgtest.Query(t, c, "create view t as select prepared as n, gid as what from pg_prepared_xacts")
		a := startArchiver(t, p, b, 1, nil)
		pgtest.Wait(t, "a base backup was taken", 2*time.Minute, func() bool {
			a.ship(t)
			return a.lastStatus().Last != nil
		})
		pgtest.Query(t, c, "begin; create table first (); prepare transaction 'first'")
		moment := serverTime(p)
		pgtest.Query(t, c, "begin; create table second (); prepare transaction 'second'")
		pgtest.Query(t, c, "commit prepared 'first'")
		a.ship(t)
		if got := mustRestore(t, l, b, RecoveryTarget{Time: moment}); got != "first" {
			t.Errorf("prepared at %s: %q", moment, got)
		}
		a.stop()
		p.Stop()
		if err := os.WriteFile(filepath.Join(p.Data, "standby.signal"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		p.Start()
		p.One("select pg_promote()")
		h, err := wal.ParseHistory(2, []byte(p.One("select pg_read_file('pg_wal/"+wal.HistoryName(2)+"')")))
		if err != nil {
			t.Fatal(err)
		}
		p.One("commit prepared 'second'")
		startArchiver(t, p, b, 2, h).ship(t)
		if got := mustRestore(t, l, b, RecoveryTarget{Time: moment}); got != "first" {
			t.Errorf("with a later timeline in the same segment: %q", got)
		}
	})
}

// failover promotes a standby that has everything up to here, while the old primary keeps running for a while.
func failover(t *testing.T, l *pgtest.Lab, b bucket.Bucket, a *labArchiver, moment time.Time) {
	p := a.server
	q := p.Backup("q", fmt.Sprintf("primary_conninfo='host=%s port=%d user=%s'\n", l.Dir, p.Port, pgtest.User))
	q.Start()
	end := p.One("select pg_current_wal_flush_lsn()")
	pgtest.Wait(t, "the standby has it", 20*time.Second, func() bool { return q.One("select pg_last_wal_replay_lsn() >= '"+end+"'") == "t" })
	pgtest.Query(t, q.Conn(), "alter system set primary_conninfo = ''")
	q.One("select pg_reload_conf()")
	pgtest.Wait(t, "the standby is alone", 20*time.Second, func() bool { return p.One("select count(*) from pg_stat_replication") == "0" })
	p.One("insert into t (what) values ('lost'); select pg_switch_wal()")
	p.One("insert into t (what) values ('lost too'); select pg_switch_wal()")
	a.ship(t)
	a.stop()
	q.One("select pg_promote()")
	q.One(createArchiveSlot) // a base backup copies no slots
	text, err := os.ReadFile(filepath.Join(q.Data, "pg_wal", wal.HistoryName(2)))
	if err != nil {
		t.Fatal(err)
	}
	h, err := wal.ParseHistory(2, text)
	if err != nil {
		t.Fatal(err)
	}
	repo, err := Repositories(t.Context(), b)
	if err != nil {
		t.Fatal(err)
	}
	s := shipper{repo: repo[0], dir: filepath.Join(q.Data, "pg_wal"), lineage: lineage{2, h, 1 << 20}, now: time.Now}
	if err := s.initialize(t.Context(), h[0].Switch); err != nil {
		t.Fatal(err)
	}
	if got := mustRestore(t, l, b, RecoveryTarget{}); got != "first second third" { // all nodes were lost before any WAL of the new timeline was sent
		t.Errorf("after the failover: %q", got)
	}
	q.One("insert into t (what) values ('after'); select 1")
	next := startArchiver(t, q, b, 2, h)
	next.ship(t)
	next.stop()
	q.One("insert into t (what) values ('last'); select 1")
	q.Kill() // as after the end of its lease
	next.finish(t)
	if got := mustRestore(t, l, b, RecoveryTarget{}); got != "first second third after last" {
		t.Errorf("after the primary was killed and stopped: %q", got)
	}
	if got := mustRestore(t, l, b, RecoveryTarget{Time: moment}); got != "first second" {
		t.Errorf("%s, after the failover: %q", moment, got)
	}
	q.Start()
	q.Stop()
	unserved := &Archiver{Setup: next.Setup, Bucket: b, Log: next.Log, Tell: next.Tell} // it is stopped before it was seen to serve
	unserved.SetState(ClusterState{Cluster: next.clusterState.Cluster, Timeline: 2, Before: h, Stopped: true, Elected: true})
	if err := unserved.ArchiveFinalWAL(t.Context()); err != nil {
		t.Fatal(err)
	}
	checkShutdownArchived(t, repo[0], lineage{2, h, 1 << 20}, q.Data)
	if got := mustRestore(t, l, b, RecoveryTarget{}); got != "first second third after last" {
		t.Errorf("after the last primary has stopped: %q", got)
	}
	q.Start()
	loseSegment(t, l, repo[0], startArchiver(t, q, b, 2, h))
	restoreFromLeast(t, l, repo[0], startArchiver(t, q, b, 2, h))
}

// restoreFromLeast empties the bucket under a writer, which repairs that. A restore then needs only the new base backup and
// its segments (PROTOCOL 19.18).
func restoreFromLeast(t *testing.T, l *pgtest.Lab, repo *Repository, a *labArchiver) {
	keepOnly := func(pattern string) {
		objects, err := repo.bucket.List(t.Context(), "")
		for _, o := range objects {
			if !regexp.MustCompile(pattern).MatchString(o.Key) {
				err = errors.Join(err, repo.bucket.Delete(t.Context(), o.Key))
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	awaitClaim := func(after int64) {
		pgtest.Wait(t, "the backups are restorable", 2*time.Minute, func() bool {
			a.ship(t)
			s := a.lastStatus()
			return s.Since > after && s.Order == 0 && s.AllProblems().Trouble().String() == ""
		})
	}
	awaitClaim(0)
	since := a.lastStatus().Since
	keepOnly("^$")
	awaitClaim(since)
	a.stop()
	keepOnly(`/(backups|base|part)/|/wal/[0-9A-F]{24}`)
	if got := mustRestore(t, l, repo.bucket, RecoveryTarget{}); got != "first second third after last missing behind" {
		t.Errorf("from a base backup and its WAL: %q", got)
	}
}

// checkShutdownArchived checks that the last record of the archive is the shutdown checkpoint of a data directory.
func checkShutdownArchived(t *testing.T, repo *Repository, lin lineage, data string) {
	t.Helper()
	c, err := wal.ReadControl(data)
	if err != nil || c.State != wal.StateShutDown {
		t.Fatalf("%s: %v", c.State, err)
	}
	dir := t.TempDir()
	for n := lin.segmentNo(c.Checkpoint); n <= lin.segmentNo(c.Checkpoint)+1; n++ { // the record may end in the next file
		if _, err := newFetcher(repo, lin, dir).fetchOnce(t.Context(), lin.segmentName(n), filepath.Join(dir, lin.segmentName(n))); !isFinal(err) {
			t.Fatal(err)
		}
	}
	end, err := wal.End(wal.EndParams{Dir: dir, Timeline: lin.Timeline, History: lin.Before, SegmentSize: c.WALSegmentSize, Start: c.Checkpoint, RedoPoint: true})
	if err != nil || end.LastRecord != c.Checkpoint {
		t.Errorf("the last record of the archive is at %s, and the shutdown checkpoint at %s: %v", end.LastRecord, c.Checkpoint, err)
	}
}

// finish does what a node does last when it is stopped.
func (a *labArchiver) finish(t *testing.T) {
	t.Helper()
	a.SetState(ClusterState{Self: a.clusterState.Self}) // it does not serve any more
	if err := a.ArchiveFinalWAL(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// loseSegment deletes a segment from the middle of the archive. What precedes it can be restored, but only on request.
func loseSegment(t *testing.T, l *pgtest.Lab, repo *Repository, a *labArchiver) {
	const closeFile = "select pg_walfile_name(pg_switch_wal())"
	a.server.One(closeFile)
	uncommitted, err := cluster.ParseLSN(a.server.One("insert into t (what) values ('missing'); select pg_current_wal_insert_lsn()"))
	if err != nil {
		t.Fatal(err)
	}
	name := a.server.One(closeFile)
	key, behind := repo.walKey(name), serverTime(a.server)
	a.server.One("insert into t (what) values ('behind'); select 1")
	a.server.One(closeFile)
	a.ship(t)
	a.stop() // or it takes another base backup
	corruptSegment(t, l, repo, name, behind)
	found, err := PlanRestore(t.Context(), repo.bucket, RecoveryTarget{})
	if err = errors.Join(err, repo.bucket.Delete(t.Context(), key)); err != nil {
		t.Fatal(err)
	}
	if got, err := restoreAt(t, l, found); err == nil || !strings.Contains(err.Error(), key) {
		t.Errorf("latest, and %s is deleted meanwhile: %q, %v", key, got, err)
	}
	if _, err := PlanRestore(t.Context(), repo.bucket, RecoveryTarget{}); err == nil || !strings.Contains(err.Error(), key) {
		t.Errorf("latest, without %s: %v", key, err)
	}
	if got := mustRestore(t, l, repo.bucket, RecoveryTarget{Partial: true}); got != "first second third after last" {
		t.Errorf("partial, without %s: %q", key, got)
	}
	text, err := os.ReadFile(filepath.Join(a.server.Data, "pg_wal", name))
	if err == nil {
		clear(text[int(uncommitted)%len(text):])
		err = repo.putCompressed(t.Context(), repo.partialKey(name), bytes.NewReader(text), bucket.Options{})
	}
	if err != nil {
		t.Fatal(err)
	}
	if got, err := restore(t, l, repo.bucket, RecoveryTarget{Time: behind}); err == nil {
		t.Errorf("a moment in the rest of a file of which only a part is there: %q", got)
	}
}

// corruptSegment changes one byte in the first record of an archived segment. Postgres takes that for the end of the
// WAL.
func corruptSegment(t *testing.T, l *pgtest.Lab, repo *Repository, name string, behind time.Time) {
	key := repo.walKey(name)
	r, err := repo.openCompressed(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	text, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	text[66]++
	if err := repo.putCompressed(t.Context(), key, bytes.NewReader(text), bucket.Options{Sum: checksum(text)}); err != nil {
		t.Fatal(err)
	}
	for _, m := range []RecoveryTarget{{}, {Time: behind}} {
		if got, err := restore(t, l, repo.bucket, m); err == nil || !strings.Contains(err.Error(), key) {
			t.Errorf("%+v, with %s damaged: %q, %v", m, key, got, err)
		}
	}
	if got := mustRestore(t, l, repo.bucket, RecoveryTarget{Partial: true}); got != "first second third after last" {
		t.Errorf("partial, with %s damaged: %q", key, got)
	}
}
