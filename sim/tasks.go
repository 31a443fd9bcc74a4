// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/walmark"
)

// job is a task that runs.
type job struct {
	l     *container
	t     agent.Task
	ended bool
	// cancelled: a Postgres that it has not started by now, it does not start
	cancelled bool
	pos       cluster.Position // of a mutant: the end of WAL when a fence began
}

func (j *job) finish(r agent.Result, err error) {
	if j.ended {
		return
	}
	j.ended = true
	delete(j.l.jobs, j.t.ID)
	if !isUntraced(j.t.Kind) || err != nil {
		j.l.trace("task %d %s ends: %v %s", j.t.ID, j.t.Kind, err, describeResult(r))
	}
	j.l.post(agent.Done{ID: j.t.ID, Err: err, Result: r})
}

func describeResult(r agent.Result) string {
	return fmt.Sprintf("disk=%s tl=%d pos=%s known=%v flush=%s", r.Disk, r.DiskTL, r.Position, r.Known, r.Flush)
}

func isUntraced(k agent.TaskKind) bool {
	return k == agent.TaskMaintenance || k == agent.TaskCheckAttach || k == agent.TaskWatchFlush || k == agent.TaskCheckImage || k == agent.TaskProbeCommits || k == agent.TaskMeasure || k == agent.TaskMarkWAL
}

// flushWatchers lists the jobs that watch how much WAL is flushed, in their order.
func (l *container) flushWatchers() []*job {
	var js []*job
	for _, j := range l.jobs {
		if j.t.Kind == agent.TaskWatchFlush && !j.ended {
			js = append(js, j)
		}
	}
	slices.SortFunc(js, func(a, b *job) int { return int(a.t.ID) - int(b.t.ID) })
	return js
}

func (l *container) runTask(t agent.Task) {
	j := &job{l: l, t: t}
	l.jobs[t.ID] = j
	if !isUntraced(t.Kind) {
		l.trace("task %d %s: epoch %d timeline %d host %s app %s names %v k %d", t.ID, t.Kind, t.Epoch, t.Timeline, t.Host, t.App, t.Settings.Names, t.Settings.K)
	}
	l.after(byAgent, t.Limit, func() {
		if t.Kind == agent.TaskWatchFlush {
			j.finish(agent.Result{}, nil)
		}
		j.finish(agent.Result{}, errTimeout)
	})
	j.begin()
}

// later does the next step of a job later, unless the job has ended.
func (j *job) later(from, to int64, fn func()) {
	j.l.after(byAgent, j.l.w.us(from, to), func() {
		switch {
		case j.ended:
		case j.l.postgresHalted() && j.l.pg != nil && j.t.Kind != agent.TaskKill: // it does not answer
			j.later(1000, 20000, fn)
		default:
			fn()
		}
	})
}

func (j *job) begin() {
	l := j.l
	// An init that failed waits for an operator (R115), and there is none here.
	if l.w.faults && !isUntraced(j.t.Kind) && j.t.Kind != agent.TaskKill && j.t.Kind != agent.TaskInit && l.w.chance(0.01) {
		j.later(1000, 100000, func() { j.finish(agent.Result{}, errors.New("injected failure")) })
		return
	}
	switch j.t.Kind {
	case agent.TaskKill:
		j.kill()
	case agent.TaskStop:
		j.stop()
	case agent.TaskFence:
		j.fence()
	case agent.TaskInspect:
		j.later(500, 15000, func() { j.finish(l.inspectDataDir(), nil) })
	case agent.TaskInit:
		j.later(500000, 1500000, j.init)
	case agent.TaskPrepare:
		j.later(10000, 200000, func() { j.finish(l.inspectDataDir(), nil) })
	case agent.TaskStartStandby:
		j.later(20000, 150000, func() { j.start(false) })
	case agent.TaskStartPrimary:
		j.later(20000, 150000, func() { j.start(true) })
	case agent.TaskPromote:
		j.promote()
	case agent.TaskAdmit:
		j.later(1000, 8000, j.admit)
	case agent.TaskSettle:
		j.later(2000, 20000, j.settle)
	case agent.TaskSetUpstream:
		j.later(500, 4000, j.setUpstream)
	case agent.TaskClone, agent.TaskRewind:
		j.rejoin()
	case agent.TaskSwitchover:
		j.switchover()
	case agent.TaskCopyUnlogged:
		j.copyUnlogged()
	case agent.TaskDryRunUpgrade, agent.TaskInitUpgradeTarget, agent.TaskAnalyze:
		j.later(1000000, 3000000, func() { j.finish(agent.Result{Note: "it took 3 s"}, nil) })
	case agent.TaskRestore:
		j.restore()
	case agent.TaskUpgrade:
		j.upgrade()
	case agent.TaskCheckAlternate:
		j.later(500, 15000, func() { j.finish(agent.Result{Beside: l.vol.describeAlternate()}, nil) })
	case agent.TaskInstall, agent.TaskDropAlternate:
		j.later(5000, 50000, j.install)
	case agent.TaskCheckpoint, agent.TaskFirstCheckpoint:
		j.later(10000, 300000, j.checkpoint)
	case agent.TaskCheckAttach:
		j.later(300, 5000, j.checkAttach)
	case agent.TaskWatchFlush:
		j.later(200, 2500, j.watchFlush)
	case agent.TaskResume:
		j.later(500, 5000, j.resume)
	case agent.TaskMakeBallast:
		j.later(1000, 100000, func() { j.finish(agent.Result{}, j.l.vol.disk.makeBallast()) })
	case agent.TaskCheckImage:
		j.l.after(byAgent, time.Millisecond, func() { j.finish(agent.Result{Differs: l.n.differs}, nil) })
	case agent.TaskMarkWAL:
		j.markWAL()
	case agent.TaskMeasure:
		j.measure()
	case agent.TaskSetReadOnly:
		j.later(500, 5000, j.setReadOnly)
	case agent.TaskMaintenance, agent.TaskConfirmClone, agent.TaskCloseGate, agent.TaskOpenGate, agent.TaskXactStatus, agent.TaskKeys, agent.TaskReclaimWAL,
		agent.TaskProbeCommits:
		j.later(500, 5000, func() { j.finish(agent.Result{}, nil) })
	}
}

var errNotRunning = errors.New("postgres is not running")

func (l *container) inspectDataDir() agent.Result {
	d := l.vol.pg
	r := agent.Result{Disk: d.kind, Beside: l.vol.describeAlternate()}
	if d.kind != cluster.DiskPresent {
		return r
	}
	r.System, r.DiskTL, r.HighestTL = d.system, d.controlTL, d.highest
	if l.pg != nil && l.w.opt.Mutant == MutantFiles {
		r.Known, r.Position = true, d.end()
		return r
	}
	if l.pg != nil {
		return r
	}
	d.flushed = len(d.recs) // its files are fsynced before they are read (5.2.f)
	r.Known, r.Position, r.History, r.Crashed = true, d.end(), d.history(), d.crashed && l.w.opt.Mutant != MutantReboot
	r.Break = l.checkMark()
	l.w.opt.Mutant.position(l, &r)
	return r
}

func (j *job) init() {
	j.l.vol.pg.initdb(j.l.w)
	j.finish(j.l.inspectDataDir(), nil)
}

// initdb fills the directory as initdb does.
func (d *dataDir) initdb(w *World) {
	*d = dataDir{kind: cluster.DiskPresent, system: cluster.SystemID(w.rng.Uint64()>>1 + 1), controlTL: 1, highest: 1, major: oldMajor}
	d.recs = []walRecord{{tl: 1, end: 0x1500000, uid: w.nextUID()}}
	d.flushed = 1
}

// stop is a clean shutdown; a primary writes its last record and sends it to whoever still streams.
func (j *job) stop() {
	if takes := j.l.n.shutdownTakes; takes > 0 {
		j.l.after(byPostgres, takes, j.shutDown)
		return
	}
	j.shutDown()
}

func (j *job) shutDown() {
	l := j.l
	j.later(5000, 60000, func() {
		p := l.pg
		if p == nil {
			j.finish(l.inspectDataDir(), nil)
			return
		}
		p.beginFastShutdown() // the product ends the WAL senders that hold the stop up
		j.later(5000, 50000, func() {
			l.terminatePostgres("stopped")
			r := l.inspectDataDir()
			if r.Known && r.Break == walmark.None {
				l.vol.mark = walmark.Mark{System: r.System, Position: r.Position}
			}
			j.finish(r, nil)
		})
	})
}

func (j *job) start(rw bool) {
	l := j.l
	d := l.vol.pg
	switch {
	case j.cancelled:
		j.finish(agent.Result{}, errCancelled)
		return
	case l.pg != nil:
		j.finish(agent.Result{}, errors.New("postgres is running"))
		return
	case l.vol.broken():
		j.finish(agent.Result{}, errDisk)
		return
	case d.kind != cluster.DiskPresent:
		l.w.check.fail("I8", "%s starts postgres on a directory that is %s", l.n.name, d.kind)
		return
	}
	d.flushed = len(d.recs)
	j.releaseBallast()
	l.upstreamConf = upstreamFile{}
	if !d.noStubs { // a start needs those below, and no others
		d.stubsBelow = d.end().Timeline + 1
		if l.w.opt.Mutant == MutantGap {
			d.stubsBelow = 0
		}
	}
	l.syncConfig()
	mayLackWAL := d.crashed && !l.vol.served
	p := l.pgStart(rw)
	if !rw {
		j.addStubs()
		if j.t.Host != "" { // a new clone is started with its upstream set
			l.setUpstream(upstreamFile{host: j.t.Host, app: j.t.App})
		}
		j.finish(agent.Result{}, nil)
		return
	}
	l.w.check.restarted(l, mayLackWAL)
	l.vol.served = true
	p.epoch, p.syncRepActive = j.t.Epoch, j.t.Settings.K > 0
	p.applySettings(j.t.Settings)
	l.w.check.readWrite(l, j.t)
	r := p.write(d.end().Timeline, 0)
	p.began = r
	d.flushed = len(d.recs)
	d.controlTL = r.tl
	j.finish(agent.Result{Flush: r.end}, nil)
}

// addStubs has the effect of the stub history files: this Postgres can leave recovery only onto the epoch's timeline
// (PROTOCOL 5.6.b).
func (j *job) addStubs() {
	if j.t.Parent != 0 {
		j.l.vol.pg.stubsBelow = j.t.Timeline
	}
}

func (p *postgres) applySettings(s agent.Settings) {
	p.names, p.k, p.async, p.rounds = s.Names, s.K, s.Async, 0
	if p.w.opt.Mutant == MutantEmpty && !p.gate && p.k > 0 { // it is written when the first client has come
		k := p.k
		p.k = 0
		p.l.after(byPostgres, 300*time.Millisecond, func() { p.k = k })
	}
	p.syncRepActive = p.syncRepActive && p.k > 0
	if p.k == 0 { // else a wait ends with the next reply of a standby
		p.release()
	}
}

func (j *job) promote() {
	l := j.l
	l.vol.served = true
	slow := int64(1)
	if l.w.faults && l.w.chance(0.03) {
		slow = 200
	}
	j.later(3000, 12000, func() {
		p := l.pg
		if p == nil {
			j.finish(agent.Result{}, errNotRunning)
			return
		}
		p.terminateSessions()
		p.unblock() // readers are sessions
		p.applySettings(j.t.Settings)
		j.releaseBallast()
		p.epoch = j.t.Epoch // its synchronous_standby_names belong to this epoch
		j.addStubs()
		j.later(8000*slow, 40000*slow, func() {
			if p.dead {
				j.finish(agent.Result{}, errNotRunning)
				return
			}
			if l.vol.disk.free() < promoteNeeds { // the startup process ends, and Postgres with it (E15)
				l.pgExits("no space left on device")
				j.finish(agent.Result{}, errDisk)
				return
			}
			r, err := p.promote(j.t.Timeline, j.t.Elected, j.t.Epoch)
			if err == nil {
				l.w.check.readWrite(l, j.t)
				p.maybeCheckpoint()
				if l.w.faults && l.w.chance(0.01) {
					err = errors.New("promoted, and the connection broke")
				}
			}
			j.finish(r, err)
		})
	})
}

// releaseBallast deletes the ballast if the task requests that.
func (j *job) releaseBallast() {
	if j.t.LetGo {
		j.l.note("ballast released")
		j.l.vol.disk.releaseBallast()
	}
}

func (j *job) admit() {
	p := j.l.pg
	if p == nil || !p.rw || p.stop {
		j.finish(agent.Result{}, errNotRunning)
		return
	}
	p.gate, p.admitted = true, true
	j.l.note("gate open: epoch %d", p.epoch)
	j.l.w.check.admitted(p)
	j.finish(agent.Result{}, nil)
}

func (j *job) settle() {
	p := j.l.pg
	if p == nil || !p.rw {
		j.finish(agent.Result{}, errNotRunning)
		return
	}
	p.applySettings(j.t.Settings)
	m := j.l.w.opt.Mutant
	if p.k == 0 || p.async || m == MutantBarrier {
		j.finish(agent.Result{Barrier: p.d.end().LSN}, nil)
		return
	}
	if !p.syncRepActive && m == MutantArmed { // some checkpoint will come
		j.l.after(byPostgres, j.l.w.us(500000, 5000000), func() { p.syncRepActive = true })
	}
	if p.syncRepActive || m == MutantArmed {
		j.barrier(p)
		return
	}
	j.later(5000, 300000, func() {
		p.checkpoint()
		p.checkpoint()
		j.barrier(p)
	})
}

func (j *job) barrier(p *postgres) {
	if p.dead {
		j.finish(agent.Result{}, errNotRunning)
		return
	}
	r := p.write(p.timeline(), 0)
	p.waiting = append(p.waiting, &commit{lsn: r.end, n: len(p.d.recs), free: !p.syncRepActive || p.async, done: func(ok bool) {
		if !ok {
			j.finish(agent.Result{}, errNotRunning)
			return
		}
		j.finish(agent.Result{Barrier: r.end}, nil)
	}})
}

func (j *job) checkAttach() {
	p := j.l.pg
	if p == nil {
		j.finish(agent.Result{}, errNotRunning)
		return
	}
	j.addStubs()
	for _, s := range slices.Clone(p.senders) {
		if s.slot == j.t.Slot {
			s.ended = true
			s.close()
		}
	}
	j.later(100, 2000, func() {
		if p.dead {
			j.finish(agent.Result{}, errNotRunning)
			return
		}
		r := agent.Result{Oldest: cluster.Position{LSN: p.d.oldest()}}
		if p.rw {
			r.Flush = p.d.end().LSN
		}
		if from := j.t.Claim.Timeline; j.t.HistoriesTo > from {
			r.Histories = &cluster.HistoryFiles{First: from + 1, Files: make([][]byte, j.t.HistoriesTo-from)}
		}
		j.finish(r, nil)
	})
}

func (j *job) watchFlush() {
	if j.l.pg == nil {
		j.finish(agent.Result{}, errNotRunning)
		return
	}
	if s := j.l.pg.recv; s != nil {
		j.l.flushSeen(s)
	}
}

func (j *job) checkpoint() {
	p := j.l.pg
	if p == nil || !p.rw {
		j.finish(agent.Result{}, errNotRunning)
		return
	}
	p.checkpoint()
	j.finish(agent.Result{CopyTrial: j.copyTrial()}, nil)
}
