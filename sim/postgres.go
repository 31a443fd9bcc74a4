// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// walRecord is a record of write-ahead log. If two histories have the same uid at the same place, they are equal up to
// there.
type walRecord struct {
	tl  cluster.Timeline
	end cluster.LSN
	uid uint64
	id  uint64 // of a client's transaction; zero: another record
}

// dataDir is a data directory.
type dataDir struct {
	kind       cluster.DiskKind
	system     cluster.SystemID
	major      int
	recs       []walRecord
	flushed    int // how many are on disk
	controlTL  cluster.Timeline
	highest    cluster.Timeline
	crashed    bool             // a server has run that has not shut down
	working    bool             // a rewind or an init is changing the directory
	torn       bool             // a rewind was interrupted, and a mutant does not know
	trusted    bool             // a mutant trusts a rewind that did nothing
	viewTL     cluster.Timeline // what pg_stat_wal_receiver last showed (S0.8)
	removed    int              // WAL before this record was removed
	stubsBelow cluster.Timeline // all timelines below this one have a history file, or a stub in its place
	rotten     pageSet          // damaged on disk
	noStubs    bool             // a start does not make these stubs
	firstEnd   cluster.LSN      // of the record with which a reset began a new WAL; zero: there was none
	tampered   bool             // somebody has reset or shortened the WAL

	restoredTo string // of an alternate data directory
}

func (d *dataDir) interrupt(w *World) {
	if w.opt.Mutant == MutantMarker { // some files are new, some are old, and nobody notices
		d.recs = d.recs[:w.rng.IntN(len(d.recs)+1)]
		d.flushed, d.working, d.torn = len(d.recs), false, true
		return
	}
	*d = dataDir{kind: cluster.DiskInterrupted}
}

// end is the position of the last record on disk.
func (d *dataDir) end() cluster.Position { return d.posAt(d.flushed) }

func (d *dataDir) posAt(n int) cluster.Position {
	if n == 0 {
		return cluster.Position{}
	}
	r := d.recs[n-1]
	return cluster.Position{Timeline: r.tl, LSN: r.end}
}

// history is what the history file of the newest timeline says.
func (d *dataDir) history() cluster.History {
	var h cluster.History
	for i := 1; i < len(d.recs); i++ {
		if was := d.recs[i-1]; was.tl != d.recs[i].tl {
			h = append(h, cluster.HistoryEntry{Timeline: was.tl, Switch: was.end})
		}
	}
	return h
}

// recoveryLimit is how far recovery gets: from the timeline in the control file it tries one number after the other,
// and stops at the first that has no history file.
func (d *dataDir) recoveryLimit() int {
	tl := d.controlTL
	for i, r := range d.recs {
		if r.tl > tl+1 && r.tl > d.stubsBelow {
			return i
		}
		tl = max(tl, r.tl)
	}
	return math.MaxInt
}

// crash loses what was not flushed, or a part of it.
func (d *dataDir) crash(w *World) {
	if n := len(d.recs) - d.flushed; n > 0 {
		d.recs = d.recs[:d.flushed+w.rng.IntN(n+1)]
		d.flushed = len(d.recs)
	}
}

// upstreamFile decides from where a node gets WAL (PROTOCOL 1.8).
type upstreamFile struct {
	host string // empty: parked
	app  string
}

// postgres is a running postmaster and its children.
type postgres struct {
	w        *World
	l        *container
	d        *dataDir
	rw       bool
	gate     bool // open
	admitted bool // it has been open
	dead     bool
	stop     bool // shutting down: takes no more writes
	// refuses: clients' transactions are read-only
	refuses bool
	// orphaned: the postmaster is dead, its backends live on (PROTOCOL 4.5.b)
	orphaned            bool
	unresponsiveFor     time.Duration // how long it has not answered the observer
	postmasterStoppedAt time.Duration // since when its postmaster has been stopped: no new session or WAL sender starts; zero: it is not

	names              []string
	k                  int
	async              bool
	syncRepActive      bool // the flag that makes commits wait: set by the checkpointer (S0.5)
	senders            []*stream
	recv               *stream
	child              *stream // a child of the postmaster that will be the WAL receiver: it has no title yet (PROTOCOL 5.2.b)
	replayed           int     // records
	recoveryLimit      int     // records up to the end that recovery knows of
	unread             int     // the record that a promotion cannot read, and takes for the end of WAL; zero: none
	paused             bool    // replay is paused (S0.2): it asks for no WAL, not even when it has replayed everything
	reader             bool    // a query blocks replay (S0.11)
	promoteRequested   bool    // pg_promote() was called, and waits for that query
	promotedExternally bool    // somebody promoted it manually
	busy               bool    // its checkpointer is in a long checkpoint
	rounds             int     // checkpoints since the list of synchronous standbys was read
	waiting            []*commit
	flushing           bool
	epoch              cluster.Epoch // as which it was promoted or started; for the checkers
	progress           time.Duration
	began              walRecord // the first record that it wrote itself: R of PROTOCOL 5.7.c
}

// commit is a transaction that waits for standbys.
type commit struct {
	id   uint64
	lsn  cluster.LSN
	n    int  // how many records there are up to its own
	free bool // it does not wait: the flag was not set yet, or its session was in async mode
	done func(acked bool)
}

func (l *container) pgStart(rw bool) *postgres {
	if l.vol.pg.torn {
		l.w.check.fail("8.2", "Postgres starts on the half-rewound data directory of %s", l.n.name)
	}
	p := &postgres{w: l.w, l: l, d: l.vol.pg, rw: rw, progress: l.w.now, syncRepActive: !rw} // a standby lists a name that is nobody's
	p.recoveryLimit = p.d.recoveryLimit()
	p.replayed = min(len(p.d.recs), p.recoveryLimit)
	p.d.crashed = true
	p.d.viewTL = 0 // it was in shared memory
	l.pg = p
	l.pgGen++
	if !rw {
		l.after(byPostgres, l.w.us(1000, 15000), p.receiverLoop)
	}
	return p
}

// terminatePostgres ends every process of Postgres at once.
func (l *container) terminatePostgres(why string) {
	p := l.pg
	if p == nil {
		return
	}
	l.pg = nil
	p.dead, p.gate = true, false
	l.note("postgres gone: %s", why)
	for _, c := range p.waiting {
		c.done(false)
	}
	p.waiting = nil
	for _, s := range slices.Clone(p.senders) {
		s.close()
	}
	if p.recv != nil {
		p.recv.close()
	}
	p.child = nil
	p.d.crash(l.w)
}

// write appends a record, which is flushed soon.
func (p *postgres) write(tl cluster.Timeline, id uint64) walRecord {
	var end cluster.LSN = 0x1000000
	if n := len(p.d.recs); n > 0 {
		end = p.d.recs[n-1].end
	}
	return p.add(walRecord{tl: tl, end: end + cluster.LSN(100+p.w.rng.IntN(4000)), uid: p.w.nextUID(), id: id})
}

// switchWAL is pg_switch_wal(): its record counts to the end of the segment (E55).
func (p *postgres) switchWAL() walRecord {
	r := walRecord{tl: p.timeline(), end: p.d.posAt(len(p.d.recs)).LSN&^(walSegment-1) + walSegment, uid: p.w.nextUID()}
	return p.add(r)
}

func (p *postgres) add(r walRecord) walRecord {
	p.d.recs = append(p.d.recs, r)
	p.flush()
	return r
}

// replay applies what is flushed, unless something blocks it.
func (p *postgres) replay() {
	if (!p.paused && !p.reader) || p.rw {
		p.replayed = min(p.d.flushed, p.recoveryLimit)
	}
}

// unblock resumes replay, and terminates the queries that block it (PROTOCOL 5.5.g).
func (p *postgres) unblock() {
	p.paused, p.reader = false, false
	p.replay()
	if p.promoteRequested {
		p.promoteExternally()
	}
}

// pgExits makes Postgres exit unexpectedly.
func (l *container) pgExits(why string) {
	l.terminatePostgres(why)
	l.notifyExit(l.w.us(100, 3000), why)
}

// notifyExit tells the machine that Postgres has exited, unless the next one runs already.
func (l *container) notifyExit(d time.Duration, why string) {
	gen := l.pgGen
	l.after(byAgent, d, func() {
		if gen == l.pgGen {
			l.post(agent.Exited{Why: why})
		}
	})
}

func (p *postgres) timeline() cluster.Timeline { return p.d.posAt(len(p.d.recs)).Timeline }

// flush brings to disk what is there when it begins.
func (p *postgres) flush() {
	if p.flushing || p.dead || p.d.flushed == len(p.d.recs) {
		return
	}
	p.flushing = true
	n := len(p.d.recs)
	p.l.fsync(byPostgres, 200, 3000, func() {
		p.flushing = false
		if p.dead {
			return
		}
		if p.l.vol.broken() { // Postgres panics when an fsync fails
			p.l.pgExits("panic")
			return
		}
		p.flushedTo(n)
		p.flush()
	})
}

func (p *postgres) flushedTo(n int) {
	p.d.flushed = max(p.d.flushed, n)
	p.replay()
	p.d.highest = max(p.d.highest, p.d.end().Timeline)
	if p.recv != nil {
		p.recv.reply()
	}
	for _, s := range slices.Clone(p.senders) {
		s.pump()
	}
	p.release()
}

// commit is a client's transaction.
func (p *postgres) commit(id uint64, done func(acked bool)) bool {
	if p.dead || !p.rw || p.stop || p.refuses {
		return false
	}
	p.w.check.underLease(p, "runs a statement")
	r := p.write(p.timeline(), id)
	p.waiting = append(p.waiting, &commit{id: id, lsn: r.end, n: len(p.d.recs), free: !p.syncRepActive || p.async, done: done})
	return true
}

// release answers the commits that enough listed senders have acknowledged.
func (p *postgres) release() {
	p.waiting = slices.DeleteFunc(p.waiting, func(c *commit) bool {
		if p.d.flushed < c.n || (!c.free && p.acks(c.lsn) < p.k) {
			return false
		}
		p.progress = p.w.now
		if c.id != 0 {
			p.w.check.acked(p, c)
		}
		c.done(true)
		return true
	})
	if len(p.waiting) == 0 {
		p.progress = p.w.now
	}
}

// acks counts acknowledgements as Postgres does: by application_name, and by LSN without looking at the timeline
// (S0.1).
func (p *postgres) acks(lsn cluster.LSN) int {
	n := 0
	for _, s := range p.senders {
		if s.acked >= lsn && slices.Contains(p.names, s.app) {
			n++
		}
	}
	return n
}

// checkpoint is a requested checkpoint. Commits begin to wait for a new list of standbys when the checkpointer has seen
// it, which is certain only after two checkpoints (S0.5).
func (p *postgres) checkpoint() {
	p.d.controlTL = p.write(p.timeline(), 0).tl
	p.rounds++
	p.syncRepActive = p.k > 0 && (p.syncRepActive || p.rounds > 1)
}

// maybeCheckpoint begins the checkpoint that Postgres makes by itself after a promotion.
func (p *postgres) maybeCheckpoint() {
	p.l.after(byPostgres, p.w.us(20000, 3000000), func() {
		switch {
		case p.dead || !p.rw:
		case p.busy:
			p.maybeCheckpoint()
		default:
			p.d.controlTL = p.timeline()
		}
	})
}

// beginFastShutdown begins a fast shutdown.
func (p *postgres) beginFastShutdown() cluster.LSN {
	p.terminateSessions()
	p.stop = true
	if !p.rw {
		return 0
	}
	r := p.write(p.timeline(), 0)
	p.d.controlTL, p.d.crashed = r.tl, false
	return r.end
}

// idleAndSentTo is the proof of PROTOCOL 10.1.i.
func (p *postgres) idleAndSentTo(slot string) bool {
	n := len(p.d.recs)
	return len(p.waiting) == 0 && n > 0 && slices.ContainsFunc(p.senders, func(s *stream) bool { return s.slot == slot && s.acked == p.d.recs[n-1].end })
}

// drained reports whether every standby that streams, except on these slots, has flushed the last record. Then a fast shutdown ends.
func (p *postgres) drained(last cluster.LSN, except ...string) bool {
	return !slices.ContainsFunc(p.senders, func(s *stream) bool { return s.acked < last && !slices.Contains(except, s.slot) })
}

// terminateSessions terminates the clients' sessions, as closing the gate does.
func (p *postgres) terminateSessions() {
	p.gate = false
	p.waiting = slices.DeleteFunc(p.waiting, func(c *commit) bool {
		if c.id != 0 {
			c.done(false)
		}
		return c.id != 0
	})
}

var (
	errTimeout   = errors.New("timed out")
	errCancelled = errors.New("cancelled")
)

// promote leaves recovery onto a timeline (PROTOCOL 5.6.c).
func (p *postgres) promote(tl cluster.Timeline, elected cluster.Position, e cluster.Epoch) (agent.Result, error) {
	if p.rw {
		return agent.Result{}, errors.New("not in recovery")
	}
	p.child = nil
	if p.recv != nil {
		p.recv.close()
	}
	p.d.flushed = len(p.d.recs)
	if end := p.d.posAt(min(len(p.d.recs), p.recoveryLimit)); end != elected {
		return agent.Result{}, fmt.Errorf("switched at %s, elected at %s", end, elected)
	}
	if p.unread > 0 {
		p.d.recs = p.d.recs[:p.unread]
	}
	p.rw, p.epoch = true, e
	r := p.write(tl, 0)
	p.began = r
	p.d.flushed = len(p.d.recs)
	p.d.highest = max(p.d.highest, tl)
	p.flushedTo(len(p.d.recs))
	if p.unread > 0 {
		return agent.Result{}, fmt.Errorf("switched before %s", elected)
	}
	return agent.Result{Switch: elected.LSN, NextXID: 1000, Flush: r.end}, nil
}

// promoteExternally is a pg_promote() that somebody called. Postgres itself chooses the next free timeline. A paused
// replay resumes for this, but one that waits for a query does not (S0.11).
func (p *postgres) promoteExternally() {
	if p.rw || p.dead {
		return
	}
	p.paused = false
	p.promoteRequested = p.reader
	if p.promoteRequested {
		return
	}
	end := p.d.posAt(len(p.d.recs))
	tl := max(end.Timeline+1, p.d.stubsBelow)
	p.l.note("promoted manually onto timeline %d", tl)
	p.promotedExternally = true
	p.replay()
	_, _ = p.promote(tl, end, p.epoch)
	p.maybeCheckpoint()
}

// facts returns what the observer sees.
func (p *postgres) facts() agent.Facts {
	f := agent.Facts{Running: true, Shut: p.postmasterStoppedFor(), Image: newMajor, Data: p.d.major, ReadWrite: p.rw, Replay: p.d.posAt(p.replayed).LSN, Position: p.d.end()}
	f.Backlog = uint64(f.Position.LSN - f.Replay)
	if !p.rw {
		f.Streaming = p.recv != nil
		f.WantsWAL = p.asksForWAL()
		return f
	}
	for _, s := range p.senders {
		f.Senders = append(f.Senders, cluster.Sender{App: s.app, Flush: s.acked, Replay: s.acked, State: "streaming", Sync: "quorum"})
	}
	if len(p.waiting) > 0 {
		f.Stuck, f.Committing = p.w.now-p.progress, true
	}
	return f
}

func (p *postgres) postmasterStoppedFor() time.Duration {
	if p.postmasterStoppedAt == 0 {
		return 0
	}
	return p.w.now - p.postmasterStoppedAt
}

// observe imitates the observer of the real node.
func (l *container) observe() {
	on, every := l.m.PollInterval()
	if on && l.pg != nil && l.postgresHalted() { // the observer gives up after a second
		p := l.pg
		l.after(byAgent, time.Second, func() {
			if l.pg == p && l.postgresHalted() {
				p.unresponsiveFor += time.Second
				l.post(agent.Unanswered{For: p.unresponsiveFor})
			}
			l.observe()
		})
		return
	}
	if on && l.pg != nil {
		l.pg.unresponsiveFor = 0
		f := l.pg.facts()
		l.after(byAgent, l.w.us(200, 3000), func() { l.post(agent.Observed{PG: f}) })
	}
	if every == 0 {
		every = 50 * time.Millisecond
	}
	l.after(byAgent, every, l.observe)
}
