// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"math"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// stream is a WAL sender and its receiver.
type stream struct {
	w        *World
	up, down *postgres
	host     string
	app      string
	slot     string
	acked    cluster.LSN // as the sender knows it
	flushLSN cluster.LSN // as the receiver reports it
	shown    cluster.LSN // as pg_stat_wal_receiver shows it: with a new timeline it restarts at the segment's start (S0.8)
	fed      bool        // WAL has come
	diverged bool        // attached although it must not be: it acknowledges what it does not hold
	flight   bool
	jam      int // the size of a message that was too large for the path; zero: none
	closed   bool
	stuck    time.Duration // since when the network is cut
	quiet    bool          // the receiver has gone; acknowledgements on their way still count
	ended    bool          // the sender was ended by its own side: nothing counts any more
}

// receiverLoop is the startup process: while it wants WAL, and the upstream file names a host, it asks for a WAL
// receiver.
func (p *postgres) receiverLoop() {
	if p.dead || p.rw {
		return
	}
	p.l.after(byPostgres, p.w.us(5000, 15000), p.receiverLoop)
	if p.recv == nil && p.child == nil && p.l.upstreamConf.host != "" && p.asksForWAL() {
		c := &stream{w: p.w, down: p, app: p.l.upstreamConf.app, host: p.l.upstreamConf.host} // what the file names when the process is forked
		p.child = c
		p.l.after(byPostgres, p.w.us(100, 4000), func() {
			if p.child == c {
				p.child = nil
				p.connect(c)
			}
		})
	}
}

// asksForWAL reports whether replay wants more WAL. While it is paused it does not, even if it has replayed everything
// (E55).
func (p *postgres) asksForWAL() bool { return !p.paused && p.replayed == len(p.d.recs) }

// upstream is the Postgres at the other end of a name, if packets get there.
func (l *container) upstream(host string) *postgres {
	o := l.w.nodeNamed(host)
	if o == nil || o.life == nil || o.life.pg == nil || o.life.paused() || o.life.postgresHalted() || l.w.net.closed[l.n.idx][o.idx] ||
		l.w.net.cutPG[o.idx][l.n.idx] || l.w.net.cutPG[l.n.idx][o.idx] {
		return nil
	}
	return o.life.pg
}

func (p *postgres) connect(s *stream) {
	u := p.l.upstream(s.host)
	s.slot = cluster.SlotName(p.l.vol.inc)
	if p.dead || p.rw || p.recv != nil || u == nil || u == p || u.stop || u.postmasterStoppedAt != 0 || p.postmasterStoppedAt != 0 || slices.ContainsFunc(u.senders, func(o *stream) bool { return o.slot == s.slot }) {
		return
	}
	s.up = u
	mine, theirs := p.d.recs, u.d.recs[:u.d.flushed]
	if n := len(mine); n > len(theirs) || (n > 0 && mine[n-1].uid != theirs[n-1].uid) {
		if u.d.system != p.d.system || !u.d.acceptsReceiverAt(p.d.end()) {
			return
		}
		s.diverged = true
		p.l.note("DIVERGED receiver attaches to %s as %s at %s, upstream at %s", s.host, s.app, p.d.end(), u.d.end())
	}
	if len(mine) < u.d.removed {
		return // refused: the requested WAL segment has already been removed
	}
	p.fetchHistoryFiles(u.timeline())
	p.recv = s
	u.senders = append(u.senders, s)
	p.l.note("streams from %s as %s at %s", s.host, s.app, p.d.end())
	p.w.check.attached(s)
	s.flushLSN = p.d.end().LSN
	s.shown = s.flushLSN
	if u.timeline() > p.d.viewTL {
		s.shown, p.d.viewTL = s.flushLSN&^(walSegment-1), u.timeline()
	}
	p.l.after(byPostgres, p.w.us(500, 4000), func() {
		if !s.closed {
			s.reply()
			s.pump()
		}
	})
	s.watch()
}

// fetchHistoryFiles copies the history files that a WAL receiver fetches: all up to its upstream's timeline, stubs too.
func (p *postgres) fetchHistoryFiles(tl cluster.Timeline) {
	p.d.stubsBelow = max(p.d.stubsBelow, tl+1)
	p.recoveryLimit = math.MaxInt
	p.replay()
}

// acceptsReceiverAt reports whether a WAL sender accepts a receiver with that position. The sender checks only whether
// the start of the receiver's segment is in its own history. So it also accepts a receiver that has diverged within
// that segment, ahead of the sender or behind (S0.1).
func (d *dataDir) acceptsReceiverAt(p cluster.Position) bool {
	from := p.LSN &^ (walSegment - 1)
	if p.Timeline == d.end().Timeline {
		return from <= d.end().LSN // else: requested starting point is ahead of the WAL flush position of this server
	}
	for _, h := range d.history() {
		if h.Timeline == p.Timeline {
			return from < h.Switch // at the switch point nothing is streamed, beyond it: not in this server's history
		}
	}
	return false // not in this server's history, or: highest timeline of the primary is behind recovery timeline
}

// watch ends a stream whose network has been cut for wal_receiver_timeout.
func (s *stream) watch() {
	s.w.after(200*time.Millisecond, func() {
		if s.closed {
			return
		}
		i, j := s.up.l.n.idx, s.down.l.n.idx
		cut := s.w.net.cutPG[i][j] || s.w.net.cutPG[j][i] || s.up.l.paused() || s.down.l.paused() || s.up.l.postgresHalted() || s.down.l.postgresHalted()
		switch {
		case !cut && s.path().passes(s.jam):
			s.stuck = 0
			s.pump()
			s.reply()
		case s.stuck == 0:
			s.stuck = s.w.now
		case s.w.now > s.stuck+5*time.Second:
			s.close()
			return
		}
		s.watch()
	})
}

func (s *stream) close() {
	if s.closed {
		return
	}
	s.closed = true
	s.up.senders = slices.DeleteFunc(s.up.senders, func(o *stream) bool { return o == s })
	if s.down.recv == s {
		s.down.recv = nil
	}
	if !s.down.dead { // a receiver flushes what it has before it exits
		s.down.flushedTo(len(s.down.d.recs))
	}
}

// pump sends what the upstream has flushed.
func (s *stream) pump() {
	if s.closed || s.flight || s.up.dead || s.quiet {
		return
	}
	n := s.up.d.flushed
	if (!s.diverged && n <= len(s.down.d.recs)) || (s.diverged && s.up.d.end().LSN <= s.flushLSN) {
		return
	}
	if s.w.net.cutPG[s.up.l.n.idx][s.down.l.n.idx] {
		return
	}
	var late time.Duration
	if p := s.path(); !p.perfect() {
		end, size := s.up.d.message(min(len(s.down.d.recs), n-1))
		if !p.passes(size) {
			s.jam = size
			return
		}
		n, late = end, p.carry(size, true)
	}
	s.flight, s.jam = true, 0
	batch := s.up.d.recs[:n]
	d := s.w.us(50, 800) + late
	if s.w.faults && s.w.chance(0.01) {
		d += s.w.us(1000, 200000)
	}
	s.up.l.after(byPostgres, 0, func() {
		s.down.l.after(byPostgres, d, func() { s.arrived(batch) })
	})
}

func (s *stream) path() netPath { return s.w.net.path(s.up.l.n, s.down.l.n) }

// Sizes on the wire, in bytes.
const (
	walMessage = 32 << 10
	walPage    = 8 << 10 // a switch record counts as one, because a record cannot be sent in parts here
	replySize  = 39
)

// message returns the end and the size of the message that begins with a record.
func (d *dataDir) message(from int) (end, size int) {
	for end = from; end < d.flushed && size < walMessage; end++ {
		size += int(min(d.recs[end].end-d.posAt(end).LSN, walPage))
	}
	return end, size
}

func (s *stream) arrived(batch []walRecord) {
	s.flight = false
	if s.closed || s.quiet || s.down.dead {
		return
	}
	if s.w.net.cutPG[s.up.l.n.idx][s.down.l.n.idx] {
		return // sent again by watch
	}
	s.fed = true
	if s.diverged {
		s.flushLSN = max(s.flushLSN, batch[len(batch)-1].end)
		s.reply()
	} else if n := len(s.down.d.recs); n < len(batch) {
		if s.down.d.posAt(n).Timeline != batch[len(batch)-1].tl && s.down.l.vol.disk.free() < promoteNeeds {
			s.close() // a new timeline begins with a new segment: the receiver ends, and another is tried
			return
		}
		s.down.fetchHistoryFiles(batch[len(batch)-1].tl)
		s.down.d.recs = append(s.down.d.recs, batch[n:]...)
		s.down.flush()
	}
	s.pump()
}

// reply tells the sender what is flushed here.
func (s *stream) reply() {
	if s.closed {
		return
	}
	if !s.diverged {
		s.flushLSN = s.down.d.end().LSN
	}
	if s.fed {
		s.shown = s.flushLSN
	}
	s.down.l.flushSeen(s)
	if s.w.net.cutPG[s.down.l.n.idx][s.up.l.n.idx] {
		return
	}
	lsn, late := s.flushLSN, s.w.net.path(s.down.l.n, s.up.l.n).carry(replySize, false)
	s.down.l.after(byPostgres, s.w.us(50, 800)+late, func() {
		s.up.l.runOrDefer(byPostgres, func() {
			if s.up.dead || s.ended || s.w.net.cutPG[s.down.l.n.idx][s.up.l.n.idx] {
				return
			}
			// the sender reads what is in its socket even when the receiver is gone since
			s.w.check.ackUsed(s, lsn)
			s.acked = max(s.acked, lsn)
			if s.closed {
				s.up.senders = append(s.up.senders, s)
				s.up.release()
				s.up.senders = slices.DeleteFunc(s.up.senders, func(o *stream) bool { return o == s })
				return
			}
			s.up.release()
		})
	})
}

// flushSeen imitates the watcher of PROTOCOL 5.7.c.
func (l *container) flushSeen(s *stream) {
	for _, j := range l.flushWatchers() {
		pos := cluster.Position{Timeline: s.up.timeline(), LSN: s.flushLSN} // not shown: something is always written soon
		if l.w.opt.Mutant == MutantFlushed {
			pos = cluster.Position{Timeline: j.t.Timeline, LSN: 1 << 60}
			l.after(byAgent, l.w.us(200, 2500), func() { l.post(agent.FlushSeen{Position: pos}) })
			continue
		}
		if pos.Timeline == j.t.Timeline && (l.vol.pg.end().Timeline == pos.Timeline || s.diverged) {
			l.after(byAgent, l.w.us(200, 2500), func() { l.post(agent.FlushSeen{Position: pos}) })
		}
	}
}
