// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"errors"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/walmark"
)

// rejoin is a clone or a rewind.
func (j *job) rejoin() {
	l := j.l
	j.prepareRejoin()
	d := l.vol.pg
	rewind := j.t.Kind == agent.TaskRewind
	j.later(5000, 100000, func() {
		p := j.copySource()
		if p == nil || l.pg != nil {
			j.finish(agent.Result{}, errors.New("source is not reachable, or postgres runs"))
			return
		}
		if rewind && l.w.opt.Mutant != MutantRewind && p.d.controlTL != j.t.Timeline {
			j.finish(agent.Result{}, errors.New("the source's checkpoint is not done"))
			return
		}
		if rewind && d.nothingToRewind(p.d) {
			d.trusted = l.w.opt.Mutant == MutantRewind
			j.finish(l.inspectDataDir(), nil)
			return
		}
		d.working = rewind
		j.l.after(byAgent, l.w.us(50000, 1500000), func() {
			if !d.working && rewind {
				return
			}
			q := j.copySource()
			d.working = false
			if q != p || j.ended {
				if rewind {
					d.interrupt(l.w)
				}
				j.finish(agent.Result{}, errors.New("source is gone"))
				return
			}
			if rewind || !p.rw {
				j.copyData(p.d)
				j.finish(l.inspectDataDir(), nil)
				return
			}
			j.finishBaseBackup(p, p.switchWAL())
		})
	})
}

// prepareRejoin stores what has to be durable before the node's WAL is replaced.
func (j *job) prepareRejoin() {
	j.l.vol.floor = j.t.Floor
	if !j.t.KeepMark {
		j.l.vol.mark = walmark.Mark{}
	}
}

// copySource returns the server that a clone or rewind reads from, or nil if its pages do not arrive.
func (j *job) copySource() *postgres {
	l := j.l
	if p := l.upstream(j.t.Host); p != nil && l.w.net.path(p.l.n, l.n).passes(walPage) {
		return p
	}
	return nil
}

// finishBaseBackup ends a base backup. A primary switches to a new segment for that, and the backup has the WAL up to
// there.
func (j *job) finishBaseBackup(source *postgres, end walRecord) {
	j.later(100, 1000, func() {
		switch {
		case source.dead:
			j.finish(agent.Result{}, errors.New("source is gone"))
		case source.d.end().LSN < end.end:
			j.finishBaseBackup(source, end)
		default:
			j.copyData(source.d)
			j.finish(j.l.inspectDataDir(), nil)
		}
	})
}

// nothingToRewind reports whether pg_rewind finds nothing to do. That of Postgres 15 recovers the target and then
// compares the timelines in the control files, which are the same before the source's first checkpoint on its own
// timeline (S0.4).
func (d *dataDir) nothingToRewind(source *dataDir) bool {
	d.controlTL = max(d.controlTL, d.posAt(len(d.recs)).Timeline)
	return d.controlTL == source.controlTL
}

// copyFrom turns a directory into a copy of another, as a base backup or a rewind does.
func (d *dataDir) copyFrom(source *dataDir) {
	*d = dataDir{
		kind: cluster.DiskPresent, system: source.system, major: source.major, recs: slices.Clone(source.recs[:source.flushed]),
		flushed: source.flushed, controlTL: source.controlTL, highest: max(d.highest, source.highest), stubsBelow: source.end().Timeline + 1,
	}
}

func (j *job) kill() {
	l := j.l
	if l.w.opt.Mutant == MutantNoKill {
		j.later(30000, 80000, func() { j.finish(agent.Result{}, nil) })
		return
	}
	if p := l.pg; p != nil && !l.suspended && (l.w.opt.Mutant == MutantFiles || l.w.opt.Mutant == MutantPostm) {
		d := 60 * time.Millisecond
		if l.w.opt.Mutant == MutantPostm {
			d = 2 * time.Second
		}
		l.after(byPostgres, d, func() {
			if l.pg == p {
				l.terminatePostgres("its last process has ended")
			}
		})
		j.later(500, 30000, func() { j.finish(agent.Result{}, nil) })
		return
	}
	j.later(100, 1500, func() {
		l.terminatePostgres("killed")
		l.releasePostgres()
		l.post(agent.Killed{ID: j.t.ID})
		j.later(30000, 80000, func() { j.finish(agent.Result{}, nil) })
	})
}

// fence is PROTOCOL 5.2.b: the file is parked, every WAL receiver born before ends, then the end of WAL is read.
func (j *job) fence() {
	l := j.l
	p := l.pg
	if p == nil {
		j.later(500, 1000, func() { j.finish(agent.Result{}, errNotRunning) })
		return
	}
	m := l.w.opt.Mutant
	if m == MutantPark { // parked when it is done
		l.after(byAgent, 30*time.Millisecond, func() { l.upstreamConf = upstreamFile{} })
	} else {
		l.upstreamConf = upstreamFile{}
	}
	early := m == MutantReport
	if early {
		j.later(100, 300, j.finishFence)
	}
	j.pos = l.vol.pg.end()
	if p.child == nil && p.recv == nil {
		if !early {
			j.later(300, 2000, j.finishFence)
		}
		return
	}
	l.after(byAgent, l.w.us(300, 6000), func() { l.endReceiver(p, j) })
}

// endReceiver is a SIGTERM: the receiver flushes what it has, reports that, and exits; one inside an fsync ends that
// first.
func (l *container) endReceiver(p *postgres, j *job) {
	if p.dead {
		j.finish(agent.Result{}, errNotRunning)
		return
	}
	p.child = nil
	s := p.recv
	if l.w.opt.Mutant == MutantConninfo && !p.rereadsConninfo() {
		s = nil
	}
	if s == nil {
		l.after(byAgent, l.w.us(10, 300), j.finishFence)
		return
	}
	l.fsync(byPostgres, 10, 500, func() {
		if !p.dead {
			p.flushedTo(len(p.d.recs))
			s.quiet = true
			s.close()
		}
		l.after(byAgent, l.w.us(10, 300), j.finishFence)
	})
}

// rereadsConninfo reports whether the startup process would act on a new primary_conninfo, and end the receiver. It
// does so only when it wants more WAL (S0.2).
func (p *postgres) rereadsConninfo() bool { return !p.paused && !p.reader }

// finishFence ends the task with the position.
func (j *job) finishFence() {
	l := j.l
	d := l.vol.pg
	r := agent.Result{HighestTL: d.highest}
	if l.pg == nil {
		j.finish(r, errNotRunning)
		return
	}
	if !l.w.opt.Mutant.fencesLate() {
		d.flushed = len(d.recs)
	}
	r.Known, r.Position, r.History = true, d.end(), d.history()
	if l.w.opt.Mutant == MutantEarly {
		r.Position = j.pos
	}
	l.w.opt.Mutant.position(l, &r)
	j.finish(r, nil)
}

func (j *job) setUpstream() {
	l := j.l
	if l.pg == nil {
		j.finish(agent.Result{}, errNotRunning)
		return
	}
	j.releaseBallast()
	if j.t.Histories != nil {
		l.pg.fetchHistoryFiles(j.t.Timeline)
	}
	l.setUpstream(upstreamFile{host: j.t.Host, app: j.t.App})
	j.finish(agent.Result{}, nil)
}

// setUpstream renames the new upstream file into place.
func (l *container) setUpstream(f upstreamFile) {
	l.upstreamConf = f
	l.w.check.checkUpstreamSet(l, f)
}

// switchover is PROTOCOL 10.1.c to e.
func (j *job) switchover() {
	l := j.l
	p := l.pg
	if p == nil {
		j.later(100, 200, func() { j.finish(agent.Result{}, errNotRunning) })
		return
	}
	j.later(3000, 12000, func() {
		if p.dead {
			j.finish(agent.Result{}, errNotRunning)
			return
		}
		if j.t.KillIfIdle && !l.w.hasUnlogged() && p.idleAndSentTo(j.t.Slots[0]) && l.w.rng.IntN(2) == 0 {
			l.terminatePostgres("switched over while idle")
			j.finish(l.inspectDataDir(), nil)
			return
		}
		for _, s := range slices.Clone(p.senders) {
			if !slices.Contains(j.t.Slots, s.slot) && !slices.Contains(j.t.Unawaited, s.slot) {
				s.ended = true
				s.close()
			}
		}
		last := p.beginFastShutdown()
		until := l.w.now + j.t.Idle
		var wait func()
		wait = func() {
			if (!p.drained(last, j.t.Unawaited...) || p.postmasterStoppedAt != 0) && l.w.now < until && !p.dead {
				j.later(500, 2000, wait)
				return
			}
			l.terminatePostgres("switched over")
			r := l.inspectDataDir()
			r.Unlogged = l.w.hasUnlogged() && !l.vol.pg.crashed
			j.finish(r, nil)
		}
		wait()
	})
}

func (j *job) resume() {
	if p := j.l.pg; p != nil && j.l.w.opt.Mutant != MutantReader {
		p.unblock()
	}
	j.finish(agent.Result{}, nil)
}
