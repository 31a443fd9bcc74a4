// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/fsm"
	"github.com/pgquorum/pgquorum/store"
)

const (
	electionTicks = 10
	pgPort        = 5432
)

// node is a place for containers: it has a name, a volume, and a life while a container runs.
type node struct {
	w            *World
	idx          int
	name         cluster.NodeName
	witness      bool
	learner      bool
	vol          *volume
	old          *volume // what its volume was at the end of an earlier boot
	life         *container
	lastReport   *cluster.Report // its last report, for a mutant
	base         time.Duration   // its clock: base + rate * virtual time
	rate         float64
	zeroPriority bool               // it may never be primary: its priority is 0
	differs      []string           // how its image differs from the one that made the data
	program      cluster.Program    // of the image from which its next container starts
	peers        []cluster.NodeName // PGQUORUM_PEERS
	nonMember    bool               // it is not to be a member now
}

// volume is what survives a container.
type volume struct {
	inc       cluster.Incarnation
	boots     []cluster.Boot // PROTOCOL 1.13
	promise   cluster.Epoch
	floor     cluster.Position
	served    bool
	genesis   *cluster.GenesisCopy // nil: it belongs to no cluster yet
	store     *simStore            // of raft's log; nil: there is none yet
	pg        *dataDir
	alternate *dataDir // another complete data directory (PROTOCOL 20.7); nil: there is none
	disk      disk
	alone     bool // by the last state that it applied, it is a majority by itself
}

func newNode(w *World, i int) *node {
	n := &node{
		w: w, idx: i, name: cluster.NodeName(fmt.Sprintf("pg%d", i+1)),
		witness: i >= w.opt.Data && i < w.opt.Data+w.opt.Witnesses, learner: i >= w.opt.Data+w.opt.Witnesses,
		program: cluster.Program{Level: cluster.Level}, base: w.between(0, time.Hour), rate: 1 + (w.rng.Float64()-0.5)*0.0098,
	} // two clocks differ by 1 % at most
	if w.opt.Mutant == MutantClock {
		n.rate = 1 + (w.rng.Float64()-0.5)*1.2
	}
	n.vol = n.newVolume()
	return n
}

func (n *node) newVolume() *volume {
	inc := cluster.Incarnation(n.w.rng.Uint64()>>1 + 1)
	return &volume{inc: inc, pg: &dataDir{kind: cluster.DiskEmpty}, disk: disk{w: n.w}}
}

// container is one run of a container: PID 1, its machine, its raft node and its Postgres.
type container struct {
	w       *World
	n       *node
	vol     *volume
	boot    cluster.Boot
	boots   []cluster.Boot // what its volume listed when it began
	program cluster.Program
	m       *agent.Machine
	core    *raft.Core
	fsm     fsm.FSM
	dead    bool
	frozen  bool          // all processes are stopped
	stopped [3]bool       // the processes of one class are stopped
	thawed  time.Duration // when it was thawed last, and everything that was due had run

	forming     *forming // until there is a machine
	events      []agent.Event
	draining    bool
	deferred    [3][]func()
	saving      bool          // a write of raft's log is under way
	ticked      bool          // raft has a tick that waits for the end of it
	tickAt      time.Duration // when the machine gets a tick if nothing happens before; zero: at the next beat
	ticking     bool          // a timer for that runs
	jobs        map[uint64]*job
	deadline    time.Duration // watchdog, local clock
	watchdogGen uint64

	upstreamConf upstreamFile
	pg           *postgres
	pgGen        uint64
	lastService  view.Service // what the gateway was told last
	mutantState  mutantState
}

// processClass identifies the process of a container that does something.
type processClass int

const (
	byAgent processClass = iota
	byPostgres
	byWatchdog
)

// justThawed: its PID 1 has not had the time yet to end what it may not do any more (PROTOCOL 15.c).
func (l *container) justThawed() bool {
	return l.n.w.now <= l.thawed+time.Duration(max(l.n.w.busy, 1)*float64(20*time.Millisecond))
}

// after does something in the container later, unless the container has ended. If it is frozen, that waits until it is thawed.
func (l *container) after(c processClass, d time.Duration, fn func()) {
	w := l.w
	w.seq++
	w.q.push(scheduled{at: w.now + max(d, 0), seq: w.seq, life: l, class: c, fn: fn})
}

func (l *container) runOrDefer(c processClass, fn func()) {
	switch {
	case l.dead:
	case l.frozen || l.stopped[c]:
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

// start starts a container.
func (n *node) start() {
	if n.life != nil {
		return
	}
	v := n.vol
	if v.broken() { // not even the boot number can be written
		n.w.trace(string(n.name), "does not start: the disk fails")
		return
	}
	if len(v.boots) > 0 && n.w.chance(0.3) {
		n.old = v.copyOf()
	}
	v.boots = cluster.NextBoots(v.boots, n.w.rng.Uint64()>>1+1)
	l := &container{w: n.w, n: n, vol: v, boot: v.boots[len(v.boots)-1], boots: v.boots, program: n.program, jobs: map[uint64]*job{}, mutantState: newMutantState()}
	l.fsm.Program, l.fsm.Changed, l.fsm.Command, l.fsm.Log = l.program, l.stateChanged, l.apply, n.w.log
	if n.w.stored != nil {
		l.fsm.Stored = func(c cluster.StoreCommand, e store.Entry, err error) { n.w.stored(l, c, e, err) }
	}
	n.life = l
	l.note("container starts: incarnation %s boot %d", v.inc, l.boot.Number)
	n.w.net.started(n)
	if v.store == nil {
		l.form()
		return
	}
	l.startAgent()
}

// exitIfOutdated ends a container whose program is too old for the cluster (PROTOCOL 2.5.c). An operator then starts it with the newer
// image.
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

func (n *node) priority() int {
	if n.zeroPriority {
		return 0
	}
	return 100
}

// startAgent starts the machine and raft in a container whose volume belongs to a cluster.
func (l *container) startAgent() {
	n, v := l.n, l.vol
	l.m = agent.New(agent.Options{
		Self: v.inc, Name: n.name, Program: l.program, Boot: l.boot, Boots: l.boots, Witness: n.witness, Learner: n.learner, Priority: n.priority(), Port: pgPort, Degrade: n.w.opt.Degrade,
		Promise: v.promise, Floor: v.floor, LastServed: v.served || n.w.opt.Mutant == MutantReboot, Watchdog: true, LeaseMS: n.w.leaseMS, StopTimeout: 8 * time.Second, Start: l.localTime(),
	})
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
	l.after(byAgent, n.w.us(100, 50000), l.beat)
	l.awaitTick()
	l.after(byAgent, 20*time.Millisecond, l.observe)
	if !n.witness {
		l.after(byAgent, 10*time.Millisecond, l.watchSpace)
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

func (n *node) kill() {
	if n.life != nil {
		n.life.end(false)
	}
}

// wipe empties the volume of a node that is down.
func (n *node) wipe() {
	n.kill()
	was := n.vol
	n.vol = n.newVolume()
	if n.w.opt.Mutant == MutantSameInc {
		n.vol.inc, n.vol.boots = was.inc, was.boots
	}
	n.w.note(string(n.name), "volume wiped: incarnation %s", n.vol.inc)
}

func (n *node) freeze() {
	if l := n.life; l != nil && !l.frozen {
		l.frozen = true
		l.note("frozen")
	}
}

func (n *node) thaw() {
	l := n.life
	if l != nil && l.pg != nil {
		l.pg.postmasterStoppedAt = 0
	}
	if l == nil || !l.frozen && l.stopped == [3]bool{} {
		return
	}
	l.note("thawed")
	l.frozen, l.stopped, l.thawed = false, [3]bool{}, n.w.now
	for c := range l.deferred {
		todo := l.deferred[c]
		l.deferred[c] = nil
		d := n.w.us(0, 4000)
		for _, fn := range todo {
			d += n.w.us(0, 5)
			l.after(processClass(c), d, fn)
		}
		l.thawed = max(l.thawed, n.w.now+d)
	}
}

// stopProcess stops one class of a container's processes.
func (n *node) stopProcess(c processClass, what string) {
	if l := n.life; l != nil && !l.frozen && !l.stopped[c] {
		l.stopped[c] = true
		l.note("%s stopped", what)
	}
}

// silent reports whether PID 1 answers nobody.
func (l *container) silent() bool { return l.frozen || l.stopped[byAgent] }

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
		if e = m.event(l, e); l.dead {
			return
		}
	}
	for _, a := range l.m.Step(l.localTime(), e) {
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
	l.awaitTick()
	l.w.check.stepped(l)
}

// awaitTick is the timer of the agent's loop: it runs unless the machine is calm, and each event resets it.
func (l *container) awaitTick() {
	if l.tickAt = 0; l.m.Calm() {
		return
	}
	l.tickAt = l.w.now + agent.BusyTick
	if !l.ticking {
		l.startTick()
	}
}

func (l *container) startTick() {
	l.ticking = true
	l.after(byAgent, l.tickAt-l.w.now, func() {
		l.ticking = false
		switch {
		case l.tickAt == 0:
		case l.w.now < l.tickAt: // reset meanwhile
			l.startTick()
		default:
			l.step(agent.Tick{})
		}
	})
}

// beat does what a container does regularly, at rest too.
func (l *container) beat() {
	l.after(byAgent, agent.Beat, l.beat)
	if !l.saving || !l.ticked { // while raft's loop waits for the disk, only one tick waits for it
		l.core.Tick()
	}
	l.ticked = l.saving
	if l.pumpRaft(); !l.dead {
		l.step(agent.Tick{})
	}
}

// pumpRaft carries out what raft has ready. Messages and applied entries take effect when raft's write is on disk. Until then
// raft does nothing else, and a crash may leave a part of the write.
func (l *container) pumpRaft() {
	if l.core == nil || l.saving || !l.core.HasReady() {
		return
	}
	from := len(l.events)
	out, ok, err := l.core.Ready()
	if l.exitIfOutdated(err) {
		return
	}
	if err != nil {
		if !errors.Is(err, errDisk) {
			l.w.check.fail("raft", "%s: %v", l.n.name, err)
			return
		}
		l.trace("raft: %v: PID 1 ends", err)
		l.end(false)
		return
	}
	if !ok {
		return
	}
	news := slices.Clone(l.events[from:])
	l.events = l.events[:from]
	l.saving = true
	l.afterLogWrite(func() {
		l.saving, l.ticked = false, false
		l.sendRaft(out.Messages)
		for _, e := range news {
			l.post(e)
		}
		if r := out.Role; r != nil {
			l.trace("raft: term %d leader %s %s", r.Term, l.w.nameOf(cluster.Incarnation(r.Leader)), r.Self)
			l.post(agent.RaftChanged{Term: r.Term, Leader: cluster.Incarnation(r.Leader)})
		}
		l.pumpRaft()
	})
}

// afterLogWrite calls fn when raft's last write is on disk. If there was nothing to write, that is at once.
func (l *container) afterLogWrite(fn func()) {
	if l.vol.store.synced {
		l.fsync(byAgent, 200, 3000, fn)
		return
	}
	l.after(byAgent, l.w.us(10, 50), fn)
}

func (l *container) sendRaft(ms []*raftpb.Message) {
	for _, m := range ms {
		if b, err := raft.Encode(l.clusterID(), m); err == nil {
			l.w.net.send(l, cluster.Incarnation(m.GetTo()), frame{raft: b})
		}
	}
}

// clusterID is empty until the volume belongs to a cluster.
func (l *container) clusterID() string {
	if g := l.vol.genesis; g != nil {
		return g.ClusterID
	}
	return ""
}

func (w *World) nameOf(i cluster.Incarnation) string {
	for _, n := range w.nodes {
		if n.vol.inc == i {
			return string(n.name)
		}
	}
	if i == 0 {
		return "-"
	}
	return i.String()
}
