// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"errors"
	"log/slog"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/fsm"
)

// container is one run of a container: PID 1, its machine, its raft node and its Postgres.
type container struct {
	w           *World
	n           *node
	vol         *volume
	boot        cluster.Boot
	boots       []cluster.Boot // what its volume listed when it began
	program     cluster.Program
	m           *agent.Machine
	core        *raft.Core
	fsm         fsm.FSM
	dead        bool
	frozen      bool    // all processes are stopped
	starved     bool    // but only briefly, so that its connections stay alive
	stopped     [3]bool // the processes of one class are stopped
	suspended   bool    // Postgres is stopped for lack of a lease
	suspensions int
	thawed      time.Duration // when it was thawed last, and everything that was due had run

	forming     *forming // until there is a machine
	events      []agent.Event
	draining    bool
	deferred    [3][]func()
	saving      bool          // a write of raft's log is in progress
	ticked      bool          // raft has a tick that waits for the end of it
	tickAt      time.Duration // when the machine gets a tick if nothing happens before; zero: at the next beat
	steppedAt   time.Duration // the machine's last step, local clock
	beatAt      time.Duration // of the next beat
	pulseAt     time.Duration // see agent.Pace
	pulsed      bool          // the next beat is due to a pulse
	timerAt     time.Duration // when the timer for that fires; zero: none runs
	jobs        map[uint64]*job
	deadline    time.Duration // watchdog, local clock
	watchdogGen uint64

	upstreamConf upstreamFile
	pg           *postgres
	pgGen        uint64
	config       runningConfig
	lastService  view.Service // the last one sent to the gateway
	scrubOrder   agent.ScrubOrder
	load         loadReading
	mutantState  mutantState

	unloggedFrom cluster.Position // the shutdown whose unlogged relations it has received last
}

// processClass identifies the process of a container that does something.
type processClass int

const (
	byAgent processClass = iota
	byPostgres
	byWatchdog
)

// justThawed reports whether PID 1 has not yet had time to suspend a Postgres whose lease has expired (PROTOCOL 15.c).
func (l *container) justThawed() bool {
	return l.n.w.now <= l.thawed+time.Duration(max(l.n.w.busy, 1)*float64(20*time.Millisecond))
}

// after does something in the container later, unless the container has ended. If it is frozen, that waits until it is
// thawed.
func (l *container) after(c processClass, d time.Duration, fn func()) {
	w := l.w
	w.seq++
	w.q.push(scheduled{at: w.now + max(d, 0), seq: w.seq, life: l, class: c, fn: fn})
}

func (l *container) runOrDefer(c processClass, fn func()) {
	switch {
	case l.dead:
	case l.frozen || l.stopped[c] || (c == byPostgres && l.suspended):
		l.deferred[c] = append(l.deferred[c], fn)
	default:
		fn()
	}
}

func (l *container) localTime() time.Duration {
	return l.n.base + time.Duration(float64(l.w.now)*l.n.rate)
}

func (l *container) untilLocal(t time.Duration) time.Duration {
	return time.Duration(float64(t-l.localTime())/l.n.rate) + time.Microsecond
}

func (l *container) trace(format string, args ...any) { l.w.trace(string(l.n.name), format, args...) }

func (l *container) note(format string, args ...any) { l.w.note(string(l.n.name), format, args...) }

// exitIfOutdated ends a container whose program is too old for the cluster (PROTOCOL 2.5.c). An operator then starts it
// with the newer image.
func (l *container) exitIfOutdated(err error) bool {
	var e *cluster.OutdatedError
	if !errors.As(err, &e) {
		return false
	}
	if s := l.w.check.newest; s != nil && s.Member(l.vol.inc) != nil && s.Member(l.vol.inc).Boot == l.boot { // its own state may be old: it may have been removed
		l.w.check.fail("2.5.b", "the rules of level %d come into force, and %s, which is registered, does not know them", e.Needs.Level, l.n.name)
	}
	l.note("ends: its program knows level %d, level %d is needed", e.Runs.Level, e.Needs.Level)
	l.end(false)
	l.n.program.Level = nextLevel
	l.w.after(l.w.between(time.Second, 5*time.Second), l.n.start)
	return true
}

// startAgent starts the machine and raft in a container whose volume belongs to a cluster.
func (l *container) startAgent() {
	n, v := l.n, l.vol
	l.m = agent.New(agent.Options{
		Self: v.inc, Name: n.name, Program: l.program, Boot: l.boot, Boots: l.boots, Witness: n.witness, Learner: n.learner, Priority: n.priority(), Port: pgPort, Degrade: n.w.opt.Degrade,
		Promise: v.promise, Floor: v.floor, LastServed: v.served || n.w.opt.Mutant == MutantReboot, Watchdog: true, LeaseMS: n.w.leaseMS, Mode: n.w.mode, StopTimeout: 8 * time.Second, Start: l.localTime(),
		KeepSlowPrimary: n.w.opt.keepSlowPrimary,
	})
	l.steppedAt = l.localTime()
	if err := l.fsm.ReadLog(v.store); err != nil {
		n.w.check.fail("raft", "%s: %v", n.name, err)
		return
	}
	core, err := raft.New(raft.Options{
		ID: uint64(v.inc), Store: v.store, FSM: &l.fsm, Logger: n.w.log,
		ElectionTicks: electionTicks, HeartbeatTicks: 1, SnapshotEvery: 200, KeepEntries: 100, SendEarly: l.sendRaft,
	})
	if l.exitIfOutdated(err) {
		return
	}
	if err != nil {
		n.w.check.fail("raft", "%s: %v", n.name, err)
		return
	}
	l.core = core
	if l.program.Level == nextLevel {
		l.after(byAgent, n.w.between(0, time.Second), l.proposeNextLevel)
	}
	if len(l.events) > 0 {
		l.draining = true
		l.after(byAgent, n.w.us(10, 100), l.drain)
	}
	l.scheduleBeat(n.w.us(100, 50000))
	l.awaitTick()
	l.after(byAgent, 20*time.Millisecond, l.observe)
	if !n.witness {
		l.after(byAgent, 10*time.Millisecond, l.watchSpace)
	}
	if !n.witness && n.w.scrubs {
		l.scrub()
	}
	if !n.witness && n.w.hasConfig() {
		l.after(byAgent, 30*time.Millisecond, l.watchConfig)
	}
}

// end ends a container. planned: on purpose.
func (l *container) end(planned bool) {
	if l.dead {
		return
	}
	if planned && l.pg != nil {
		l.w.check.fail("6.1", "%s exits on purpose while its postgres runs", l.n.name)
	}
	l.terminatePostgres("container ended")
	l.dead = true
	l.n.life = nil
	l.note("container ends (planned %v)", planned)
	if l.vol.store != nil {
		if err := l.vol.store.crash(l.saving); err != nil {
			l.w.check.fail("raft", "crash: %v", err)
		}
	}
	if l.vol.pg.working {
		l.vol.pg.interrupt(l.w)
	}
	l.w.net.ended(l, planned)
}

// recover makes this volume the first one of a new cluster (PROTOCOL 9.10).
func (l *container) recover(s *cluster.State) {
	l.writeDurably("recovery", func() {
		l.vol.genesis, l.vol.store = &cluster.GenesisCopy{ClusterID: s.ClusterID, State: s.Encode()}, nil
		l.vol.floor = cluster.Position{}
		l.end(false)
		l.w.check.recovered()
		l.w.after(time.Second, l.n.start)
	})
}

// silent reports whether PID 1 answers nobody.
func (l *container) silent() bool { return l.paused() || l.stopped[byAgent] }

// paused reports whether the container is frozen, and does not just wait for the CPU.
func (l *container) paused() bool { return l.frozen && !l.starved }

// post hands an event to the machine.
func (l *container) post(e agent.Event) {
	if l.forming != nil {
		l.handleWhileForming(e)
		return
	}
	l.events = append(l.events, e)
	if !l.draining {
		l.draining = true
		l.after(byAgent, l.w.us(10, 100), l.drain)
	}
}

// postIfRunning posts to a container that may be dead or frozen.
func (l *container) postIfRunning(e agent.Event) { l.runOrDefer(byAgent, func() { l.post(e) }) }

func (l *container) drain() {
	l.draining = false
	for len(l.events) > 0 && !l.dead {
		e := l.events[0]
		l.events = l.events[1:]
		l.step(e)
	}
}

func (l *container) step(e agent.Event) {
	m := l.w.opt.Mutant
	if m != MutantNone {
		e = m.event(l, e)
		if l.dead {
			return
		}
	}
	last := l.steppedAt
	l.steppedAt = l.localTime()
	for _, a := range l.m.StepAfter(l.steppedAt, l.steppedAt-last, e) {
		if m != MutantNone {
			a = m.action(l, a)
		}
		l.execute(a)
		if l.dead {
			return
		}
	}
	if e := l.w.gateway; e != nil && l.lastService != l.m.Service() {
		l.lastService = l.m.Service()
		e.onServiceChanged(l)
	}
	if pace := l.m.Pace(); pace.PulseAt != l.pulseAt {
		l.pulseAt = pace.PulseAt
		l.scheduleBeat(0)
		l.pulsed = true
	} else if l.beatAt > l.w.now+pace.Beat+l.pulseSlack() {
		l.scheduleBeat(pace.Beat)
	}
	l.awaitTick()
	l.w.check.stepped(l)
}

// awaitTick is the timer of the agent's loop, which each event resets.
func (l *container) awaitTick() {
	needed, after := l.m.NextTick()
	l.tickAt = 0
	if !needed {
		return
	}
	l.tickAt = l.w.now + after
	if l.timerAt == 0 || l.tickAt < l.timerAt {
		l.startTick()
	}
}

func (l *container) startTick() {
	at := l.tickAt
	l.timerAt = at
	l.after(byAgent, at-l.w.now, func() {
		if l.timerAt != at { // an earlier timer has replaced this one
			return
		}
		l.timerAt = 0
		switch {
		case l.tickAt == 0:
		case l.w.now < l.tickAt: // reset meanwhile
			l.startTick()
		default:
			l.step(agent.Tick{})
		}
	})
}

// scheduleBeat replaces the time of the next beat.
func (l *container) scheduleBeat(after time.Duration) {
	at := l.w.now + after
	l.beatAt = at
	l.after(byAgent, after, func() {
		if l.beatAt == at {
			l.beat()
		}
	})
}

// beat is the container's periodic tick, also while it is idle.
func (l *container) beat() {
	next := l.m.Pace().Beat
	if l.pulsed {
		next += l.pulseSlack()
	}
	l.pulsed = false
	l.scheduleBeat(next)
	if !l.saving || !l.ticked { // while raft's loop waits for the disk, only one tick waits for it
		l.core.Tick()
	}
	l.ticked = l.saving
	l.pumpRaft()
	if !l.dead {
		l.step(agent.Tick{Beat: true})
	}
}

func (l *container) pulseSlack() time.Duration {
	if l.m.Pace().Beat == agent.PulseBeat {
		return agent.PulseSlack
	}
	return 0
}

// execute carries out an action of the machine.
func (l *container) execute(a agent.Action) {
	w := l.w
	if w.watch != nil {
		w.watch(l.n.name, a)
	}
	switch a := a.(type) {
	case agent.Send:
		l.send(a)
	case agent.Propose:
		_ = l.core.Propose(a.Command.Encode())
		l.pumpSoon()
	case agent.ProposeConf:
		l.proposeConf(a.Change)
	case agent.Transfer:
		l.trace("raft: transfer to %s", w.nameOf(a.To))
		l.core.TransferLeader(uint64(a.To))
		l.pumpSoon()
	case agent.ForgetLeader:
		_ = l.core.ForgetLeader()
		if a.Campaign {
			_ = l.core.Campaign()
		}
		l.pumpSoon()
	case agent.SavePromise:
		w.check.promise(l, a.Epoch)
		l.fsync(byAgent, 200, 3000, func() {
			lost := l.vol.broken()
			if lost && w.opt.Mutant != MutantFsync {
				l.diskFailed("promise")
				return
			}
			if !lost && w.opt.Mutant != MutantPromise {
				l.vol.promise = max(l.vol.promise, a.Epoch)
			}
			l.post(agent.PromiseSaved(a))
		})
	case agent.Run:
		if l.n.witness { // there is no Postgres on which it could be done
			w.check.fail("1.13", "%s is a witness and gets task %s", l.n.name, a.Task.Kind)
		}
		l.runTask(a.Task)
	case agent.Cancel:
		if j := l.jobs[a.ID]; j != nil {
			j.cancelled = true
			l.after(byAgent, w.us(100, 2000), func() { j.finish(agent.Result{}, errCancelled) })
		}
	case agent.Deadline:
		l.setWatchdogDeadline(a.At)
	case agent.Answer:
		l.trace("answer: %v %s", a.Response.OK, a.Response.Msg)
	case agent.ScrubOrder:
		l.orderScrub(a)
	case agent.Recover:
		l.recover(a.State)
	case agent.Exit:
		l.end(true)
	case agent.Log:
		if a.Decision || a.Level == slog.LevelWarn {
			l.note("%s %s %s [epoch %d]", a.Msg, a.Rule, a.Reason, a.Epoch)
		} else {
			l.trace("%s %s %s [epoch %d]", a.Msg, a.Rule, a.Reason, a.Epoch)
		}
	}
}

func (l *container) send(a agent.Send) {
	env := a.Env
	env.ClusterID, env.From, env.Boot = l.clusterID(), l.vol.inc, l.boot
	l.w.check.sent(l, env)
	l.w.net.send(l, a.To, frame{env: &env})
}

// clusterID is empty until the volume belongs to a cluster.
func (l *container) clusterID() string {
	if g := l.vol.genesis; g != nil {
		return g.ClusterID
	}
	return ""
}
