// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/gateway/pgsession"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// tokens is how many tokens each sequence may use.
const tokens = 1000

// TestContractDifferential sends random message sequences to Postgres, both directly and through a gateway whose
// primary changes between and during responses. Both clients must get the same bytes and leave the same rows. They may
// differ only from an error on, after a failover that lost something; even then each message gets its own response
// (PROTOCOL 16.16). In every third sequence, the session moves to standing spares.
//
// PGQ_CONTRACT_ROUNDS is the number of sequences, PGQ_CONTRACT_SEED the seed of the first one.
func TestContractDifferential(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		first, _ := strconv.Atoi(os.Getenv("PGQ_CONTRACT_SEED"))
		rounds := pgtest.Rounds(600)
		pg := startPostgres(t, lab, "wal_level=logical\n")
		pgtest.Query(t, pg.Conn(), sequenceTables)
		var (
			all     runStats
			next    atomic.Int64
			workers sync.WaitGroup
		)
		runs := make([]*sequenceRun, rounds)
		for i := range 16 {
			workers.Go(func() {
				t.Run(fmt.Sprint("gateway", i), func(t *testing.T) {
					b := newBench(t, pg, i%4 > 0) // the others trace commits by their XIDs
					defer all.addOutcomes(b)
					for n := int(next.Add(1)) - 1; n < rounds; n = int(next.Add(1)) - 1 {
						r := &sequenceRun{bench: b, runStats: &all, seed: first + n, s: &sequence{rng: rand.New(rand.NewPCG(uint64(first+n), 1)), token: n * tokens}}
						r.s.holds = r.seed%4 == 0
						if err := r.run(); err != nil {
							t.Fatalf("seed %d: %v\n%s", r.seed, err, strings.Join(r.trace, "\n"))
						}
						r.trace, runs[n] = nil, r
					}
				})
			})
		}
		if workers.Wait(); t.Failed() {
			t.Log(pg.LogTail())
			return
		}
		compareRows(t, pg, runs)
		t.Logf("%d sequences from seed %d, %d messages, %d equal answers; %d changes of the primary, %d of them within an answer; "+
			"%d sessions continued after one and %d after all (and %d that held state), %d batches got an error for one; %d rows",
			rounds, first, all.messages.Load(), all.answers.Load(),
			all.changes.Load(), all.cuts.Load(), all.survived.Load(), all.finished.Load(), all.finishedHolding.Load(), all.errors.Load(), all.rows.Load())
		if t.Logf("looked up: %d committed, %d not", all.committed.Load(), all.notCommitted.Load()); rounds >= 600 && min(all.committed.Load(), all.notCommitted.Load()) < int64(rounds/100) {
			t.Error("too few commits were interrupted to show anything")
		}
		if t.Logf("%d spares were used", all.spares.Load()); all.spares.Load() < int64(rounds/10) {
			t.Error("too few spares were used to show anything")
		}
		if lab.Version < 14 { // it reports is_superuser again when the tap renews its backend, which ends many sessions
			return
		}
		if n := int64(rounds) * 3 / 4; n >= 100 && (all.finished.Load() < n*6/10 || all.finishedHolding.Load() < n/10 || all.errors.Load() < n/4 || all.cuts.Load() < n/4) {
			t.Error("too few sessions were kept, or hurt, to show anything")
		}
	})
}

// runStats counts what all runs have done.
type runStats struct{ messages, answers, changes, cuts, survived, finished, finishedHolding, errors, rows, committed, notCommitted, spares atomic.Int64 }

func (s *runStats) addOutcomes(b *bench) {
	s.spares.Add(b.tap.adopted.Load())
	c := b.g.stats().Commits
	s.committed.Add(int64(c.Committed))
	s.notCommitted.Add(int64(c.NotCommitted))
}

// labHost is where Postgres listens: a gateway dials it at its node's address. These tests have a container of their own.
const labHost = "127.0.0.1"

// startPostgres starts a server that asks for passwords.
func startPostgres(t *testing.T, lab *pgtest.Lab, settings ...string) *pgtest.Server {
	t.Helper()
	pg := lab.Init("a", "fsync=off\nlog_min_messages=log\nmax_connections=100\nrestart_after_crash=on\n"+strings.Join(settings, ""))
	if err := os.WriteFile(filepath.Join(pg.Data, "pg_hba.conf"), []byte("local all all trust\nhost all all 127.0.0.1/32 scram-sha-256\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	pg.Start()
	return pg
}

// bench is a gateway for one session at a time. Both its nodes route to the same Postgres, through a tap.
type bench struct {
	*failoverLab
	tap    *tap
	user   string
	direct *pgconn.HijackedConn

	catalogs *pgsession.Server // see supplyCatalog
}

func newBench(t *testing.T, pg *pgtest.Server, markers bool) *bench {
	t.Helper()
	p := &tap{t: t}
	finder := &labFinder{pg: pg, conn: pg.Conn(), tap: p}
	b := &bench{tap: p, user: "gateway_" + filepath.Base(t.Name())}
	address := "127.0.0.1:" + strconv.Itoa(pg.Port)
	serve := func(_ *pgproto3.Backend, c net.Conn) {
		n := b.a
		if c.LocalAddr().(*net.TCPAddr).Port != n.port {
			n = b.b
		}
		if run := n.now.Load(); run.Reads {
			p.serveSpare(c, &pgsession.Conn{Conn: b.connect(address, "gateway", "").Conn}, func() bool { return n.now.Load() != run })
		} else {
			p.serve(nil, c)
		}
	}
	spares := spareHost{func() string { return "unchanged" }}
	b.failoverLab = &failoverLab{lab: newSessionLab(t, 3*testTimeout, serve, serve, finder.install(markers), spares.install), epoch: 1}
	b.g.inspectionDelay.Store(int64(time.Hour)) // a seed decides when sessions are inspected
	b.g.surveyInterval.Store(int64(time.Hour))
	b.addRole(pg, b.user)
	b.direct, p.backend = b.connect(address, "direct", ""), &pgsession.Conn{Conn: b.connect(address, "gateway", "").Conn}
	b.catalogs = &pgsession.Server{Conn: &pgsession.Conn{Conn: b.connect(address, "direct", "").Conn}}
	t.Cleanup(func() {
		p.idle()
		_, _, _ = b.direct.Conn.Close(), p.backend.Close(), b.catalogs.Close()
	})
	return b
}

// addRole makes a user whose password the nodes know.
func (l *lab) addRole(pg *pgtest.Server, name string) {
	l.t.Helper()
	stored, err := l.a.server.Login(l.t.Context(), "")
	if err != nil {
		l.t.Fatal(err)
	}
	pgtest.Query(l.t, pg.Conn(), "create role "+name+" login superuser password '"+stored.Verifier+"'")
}

func (b *bench) connect(address, side, name string) *pgconn.HijackedConn {
	b.t.Helper()
	h, err := hijack(b.t.Context(), "postgres://"+b.user+":secret@"+address+"/postgres?sslmode=disable&test.value=v&test.side="+side+"&application_name="+name)
	if err != nil {
		b.t.Fatal(err)
	}
	return h
}

// sequenceRun plays one sequence.
type sequenceRun struct {
	*bench
	*runStats
	seed  int
	s     *sequence
	trace []string

	want, got *strictClient // the direct client, and the gateway's
	script    bool          // its application_name is psql
	served    bool          // the gateway has a server for it
	exposed   bool          // a failover may have lost something of it
	moved     bool          // it has had no response since a failover
	rested    int           // the last token that no failover can lose
	sets      bool          // a setting may be lost too

	unknown map[int]bool // tokens that were disturbed by a change, and whether they may have been committed
}

func (r *sequenceRun) run() error {
	rng := r.s.rng
	r.script, r.served, r.rested, r.unknown = rng.IntN(12) == 0, true, r.s.token, map[int]bool{}
	last := r.tap.current()
	r.want, r.got = newStrict(r.direct), newStrict(r.connect(r.address, "gateway", map[bool]string{true: "psql"}[r.script]))
	defer r.got.Conn.Close()
	pgtest.Wait(r.t, "the session has its backend", testTimeout, func() bool {
		// The client hears of its login first. Until the session is attached, settle would miss its survey.
		return r.tap.current() != last && slices.ContainsFunc(r.g.allSessions(), func(cs *clientSession) bool {
			return cs.at.Load() != nil && cs.raw.RemoteAddr().String() == r.got.Conn.LocalAddr().String()
		})
	})
	err := r.batches()
	if errors.Is(err, errFatal) {
		r.disturbed()
	} else if err != nil {
		return err
	}
	r.s.batch = nil
	r.s.add(&pgproto3.CopyDone{}, &pgproto3.Sync{}, &pgproto3.Query{String: "rollback"}, &pgproto3.Query{String: "discard all"})
	return r.want.exchange(r.s.batch)
}

// batches ends with errFatal if a change has ended the session.
func (r *sequenceRun) batches() error {
	rng := r.s.rng
	for n := 3 + rng.IntN(8); n > 0 || r.s.rest != nil; n-- {
		when := rng.IntN(10)
		if when == 0 {
			r.fail(!r.got.isIdle())
		}
		if err := r.compare(r.s.next(), when == 1 || when < 5 && r.s.commits); err != nil {
			return err
		}
	}
	// Any tracking error shows at a failover that should lose nothing.
	r.s.batch = nil
	r.s.add(&pgproto3.Sync{}, &pgproto3.Query{String: "commit"})
	if err := r.compare(r.s.batch, false); err != nil {
		return err
	}
	r.fail(false)
	r.s.batch = nil
	for _, name := range []string{"", "a", "b"} {
		r.s.add(r.s.bind("", name), &pgproto3.Execute{}, &pgproto3.Sync{})
	}
	r.s.add(&pgproto3.Query{String: "rollback"}, &pgproto3.Query{String: "show test.value"})
	if err := r.compare(r.s.batch, false); err != nil {
		return err
	}
	_, _ = r.got.Conn.Write(encodeAll([]request{{FrontendMessage: &pgproto3.Terminate{}}}))
	if m, _, err := r.got.receive(); !errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("after all answers the client gets %+v (%v)", m, err) //nolint:errorlint // errFatal would pass for an end by a change
	}
	map[bool]*atomic.Int64{false: &r.finished, true: &r.finishedHolding}[r.s.holds].Add(1)
	return nil
}

// fail changes the primary. The old one shuts down or crashes.
func (r *sequenceRun) fail(takes bool) {
	var last []byte
	if r.s.rng.IntN(3) > 0 {
		last, _ = (&pgproto3.ErrorResponse{Severity: "FATAL", SeverityUnlocalized: "FATAL", Code: "57P01"}).Encode(nil)
	}
	planned := last != nil && !takes && r.s.rng.IntN(4) > 0
	if r.seed%3 == 0 {
		r.standBy([]*fakeNode{r.a, r.b}[r.epoch%2], r.epoch)
	}
	if planned {
		r.announce()
	}
	r.trace = append(r.trace, fmt.Sprintf("the primary changes, with a final message: %t, planned: %t", last != nil, planned))
	old := r.tap.current()
	r.failover()
	r.tap.end(old, last)
	r.changes.Add(1)
	r.got.changes++
	r.served, r.moved, r.exposed = false, true, r.exposed || takes
}

// compare sends a batch both ways. If cut is true, the primary changes before all of it is answered.
func (r *sequenceRun) compare(batch []request, cut bool) error {
	for _, m := range batch {
		b, _ := json.Marshal(m.FrontendMessage)
		r.trace, r.sets = append(r.trace, "  "+string(b)), r.sets || strings.Contains(string(b), "test.value") || strings.Contains(string(b), `"Execute"`)
	}
	if err := r.want.exchange(batch); err != nil {
		return fmt.Errorf("the direct client, after %q: %v", r.want.responses, err) //nolint:errorlint // its end is never in order
	}
	// After a commit that the gateway has answered, the session has no server, or has ended.
	sessions := r.g.allSessions()
	detached := len(sessions) == 0 || slices.ContainsFunc(sessions, func(cs *clientSession) bool { return cs.at.Load() == nil })
	if cut && r.served && !detached && len(r.want.responses) > 0 {
		r.cutOff(encodeAll(batch))
	}
	changes := r.got.changes
	err := r.got.exchange(batch)
	want, got := r.want.responses, r.got.responses
	r.trace = append(r.trace, fmt.Sprintf("direct:  %.40q\ngateway: %.40q", want, got))
	same := 0
	for same < min(len(want), len(got)) && want[same] == got[same] {
		same++
	}
	r.messages.Add(int64(len(batch)))
	r.answers.Add(int64(same))
	switch {
	case errors.Is(err, errFatal) && !r.moved && (r.got.changes == 0 || !strings.HasSuffix(got[len(got)-1], "lastval")):
		return fmt.Errorf("the session ends without a change: %s", got[len(got)-1])
	case errors.Is(err, io.ErrUnexpectedEOF) && r.got.changes > changes && endsWithinMessage(want, got):
		r.got.responses = append(r.got.responses, "FATAL 08007 is what a broken connection means")
		return errFatal
	case err != nil && !errors.Is(err, errFatal):
		return err
	case err != nil && same == len(got)-1:
		return err
	case same == len(want) && same == len(got):
		r.equal()
		r.moved = r.moved || r.got.changes > changes // all answers may have come before the change
		return nil
	case !r.exposed || r.script || same == len(got) || !isLoss(got[same]) && !lostPortal(want[same:], got[same]):
		return fmt.Errorf("answer %d differs", same)
	case err != nil:
		return err
	}
	r.errors.Add(1)
	return r.recover(batch)
}

// endsWithinMessage reports whether all answers are right, up to one that a change of primary can cut in two.
func endsWithinMessage(want, got []string) bool {
	return len(got) < len(want) && slices.Equal(got, want[:len(got)]) && strings.HasSuffix(want[len(got)], inParts)
}

// isLoss reports whether an answer tells the client that something is lost: by an error, or because its transaction has
// failed.
func isLoss(answer string) bool {
	return slices.ContainsFunc([]string{"ERROR 40001", "ERROR 08007", "ERROR 57P02", "ERROR 08Q01", "ERROR 25P02", "ZE"}, func(s string) bool { return strings.HasPrefix(answer, s) })
}

// lostPortal reports whether a failed transaction rejects a portal for another reason: it vanished with the old server.
func lostPortal(want []string, got string) bool {
	return len(want) > 0 && strings.HasPrefix(want[0], "ERROR 25P02") && strings.HasPrefix(got, "ERROR 34000")
}

// cutOff makes the primary change when the client has read a part of the next answer.
func (r *sequenceRun) cutOff(batch []byte) {
	left := pick(r.s.rng, 0, r.s.rng.IntN(len(r.want.responses)))
	r.settle(batch)
	muted := left == 0 && r.s.rng.IntN(2) == 0
	r.tap.hold(left, r.s.rng.IntN(len(r.want.responses)+3), muted)
	r.got.read = func() {
		pgtest.Wait(r.t, fmt.Sprint("the gateway has sent the batch of seed ", r.seed), testTimeout, func() bool { return r.tap.received() >= len(batch) })
		if left--; left == -1 || r.tap.awaitProbed() { // the client sees only some of those answers
			r.got.read = func() {}
			r.cuts.Add(1)
			r.fail(true)
		}
	}
}

// settle waits for the gateway's own statements before a batch, whose answers the tap must not count: the end of a
// retried read, a survey, and the question for synchronous_commit.
func (b *bench) settle(batch []byte) {
	pgtest.Wait(b.t, "the gateway has its own answers", testTimeout, func() bool {
		return !slices.ContainsFunc(b.g.allSessions(), func(cs *clientSession) bool {
			cs.mu.Lock()
			defer cs.mu.Unlock()
			b.supplyCatalog(cs)
			return cs.attached() && (cs.state.Busy() || cs.outcomes.survey(batch) || cs.checkCommitLevel(batch))
		})
	})
}

// supplyCatalog reads a session's catalog for the gateway, to which the tap refuses a second connection.
func (b *bench) supplyCatalog(cs *clientSession) {
	shared, began := cs.routines.shared, time.Now()
	if shared.current() != nil {
		return
	}
	c, err := pgsession.ReadCatalog(b.catalogs, shared.since(time.Time{}))
	if err != nil {
		b.t.Fatal(err)
	}
	shared.store(c, began)
}

// equal records a batch that was answered as without a gateway.
func (r *sequenceRun) equal() {
	if !r.got.isIdle() || len(r.got.responses) == 0 {
		return
	}
	if r.moved {
		r.survived.Add(1)
	}
	r.served, r.moved, r.exposed, r.rested, r.sets = true, false, false, r.s.token, false
}

// disturbed records what the client knows of its statements since it was last idle.
func (r *sequenceRun) disturbed() {
	doubt := slices.ContainsFunc(r.got.responses, func(s string) bool { return strings.Contains(s, " 08007 ") || strings.Contains(s, " 08Q01 ") })
	for token := r.rested + 1; token <= r.s.token; token++ {
		r.unknown[token] = r.unknown[token] || doubt || r.got.ran[token]
	}
}

// recover brings both sessions back into the same state after they have differed.
func (r *sequenceRun) recover(batch []request) error {
	r.disturbed()
	r.s.batch, r.s.rest = nil, nil
	r.s.add(&pgproto3.CopyDone{}, &pgproto3.Sync{}, &pgproto3.Query{String: "rollback"}, &pgproto3.Query{String: "rollback"})
	for _, m := range batch {
		switch m := m.FrontendMessage.(type) {
		case *pgproto3.Parse:
			r.s.add(&pgproto3.Close{ObjectType: 'S', Name: m.Name})
		case *pgproto3.Close:
			r.s.add(m)
		}
	}
	if r.s.add(&pgproto3.Close{ObjectType: 'S', Name: "s"}, &pgproto3.Sync{}, &pgproto3.Query{String: releaseHeld}); r.sets {
		r.s.add(&pgproto3.Query{String: "set test.value = 'again'"})
	}
	if err := r.want.exchange(r.s.batch); err != nil {
		return fmt.Errorf("the direct client does not recover: %v", err) //nolint:errorlint // as above
	}
	err := r.got.exchange(r.s.batch)
	r.trace = append(r.trace, fmt.Sprintf("both roll back; gateway: %.40q", r.got.responses))
	if r.disturbed(); err == nil && !r.got.isIdle() {
		err = errors.New("the client does not recover")
	}
	if err == nil {
		r.equal()
	}
	return err
}

// compareRows checks that each insert is there as often as on the direct connection. One hit by a failover is there at
// most once, and only if it was reported as done or in doubt.
func compareRows(t *testing.T, pg *pgtest.Server, runs []*sequenceRun) {
	t.Helper()
	pgtest.Wait(t, "all sessions have ended", testTimeout, func() bool {
		return pg.One("select count(*) from pg_stat_activity where usename like 'gateway%'") == "0"
	})
	for _, row := range pgtest.Query(t, pg.Conn(), "select token, count(*) filter (where side = 'direct'), count(*) filter (where side = 'gateway') from rows group by 1") {
		var token, want, got int
		if _, err := fmt.Sscanf(row, "%d|%d|%d", &token, &want, &got); err != nil {
			t.Fatal(err)
		}
		r := runs[token/tokens]
		r.rows.Add(int64(got))
		if may, disturbed := r.unknown[token]; !disturbed && got != want || got > 1 || disturbed && !may && got > 0 {
			t.Errorf("seed %d: token %d is there %d times, and %d times without a gateway", r.seed, token%tokens, got, want)
		}
	}
}
