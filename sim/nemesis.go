// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Plan says what goes wrong in a run. It is drawn from the seed before the run begins, so that a shorter plan can be tried.
type Plan struct {
	Noise  bool          // messages are late, tasks fail
	Early  bool          // faults begin before all nodes have joined
	Length time.Duration // how long faults happen
	Faults []Fault
}

// Fault is one fault of a plan. Its own seed decides what it hits, and for how long.
type Fault struct {
	At      time.Duration // after the first moment at which faults may happen
	Kind    string
	Node    int
	Primary bool // hits the primary if one serves
	Seed    uint64
}

func (f Fault) String() string {
	who := fmt.Sprintf("pg%d", f.Node+1)
	if f.Primary {
		who = "the primary, or " + who
	}
	return fmt.Sprintf("%9.3fs %s %s (%d)", f.At.Seconds(), f.Kind, who, f.Seed)
}

func (p Plan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "noise %v, before growth %v, %s\n", p.Noise, p.Early, p.Length.Round(time.Millisecond))
	for _, f := range p.Faults {
		fmt.Fprintln(&b, f)
	}
	return b.String()
}

// Draw makes the plan of a seed. It first draws which kinds of faults the run has, and how often: a run with few kinds finds more
// than one with a little of everything.
func Draw(opt Options) Plan {
	m := &nemesis{rng: rand.New(rand.NewPCG(opt.Seed, 0x6e656d65736973))}
	p := Plan{Noise: m.chance(0.7), Early: m.chance(0.2) || opt.Early, Length: m.between(20*time.Second, 90*time.Second)}
	every := m.between(200*time.Millisecond, 8*time.Second)
	share := []float64{0.1, 0.3, 0.5}[m.rng.IntN(3)]
	var kinds []string
	for _, k := range faultKinds {
		if slices.Contains(opt.With, k.name) || m.chance(share) && !slices.Contains(opt.Without, k.name) {
			kinds = append(kinds, k.name)
		}
	}
	if len(kinds) == 0 {
		kinds = []string{"kill"}
	}
	for at := m.between(0, 2*every); at < p.Length; at += m.between(every/10, 2*every) {
		p.Faults = append(p.Faults, Fault{
			At: at, Kind: kinds[m.rng.IntN(len(kinds))], Node: m.rng.IntN(opt.Data + opt.Witnesses + opt.Learners), Primary: m.chance(0.4), Seed: m.rng.Uint64() >> 32,
		})
	}
	return p
}

// nemesis carries out a plan.
type nemesis struct {
	w     *World
	rng   *rand.Rand // of the present fault
	stop  bool
	wiped int
}

func (m *nemesis) chance(p float64) bool { return m.rng.Float64() < p }

func (m *nemesis) between(a, b time.Duration) time.Duration {
	return a + time.Duration(m.rng.Int64N(int64(b-a)))
}

func (m *nemesis) begin(p Plan) {
	for _, f := range p.Faults {
		m.w.after(f.At, func() { m.inject(f) })
	}
}

func (m *nemesis) inject(f Fault) {
	if m.stop {
		return
	}
	n := m.w.nodes[f.Node]
	if p := m.w.serving(); p != nil && f.Primary {
		n = p
	}
	m.rng = rand.New(rand.NewPCG(f.Seed, 1))
	for _, k := range faultKinds {
		if k.name == f.Kind {
			m.w.note("nemesis", "%s %s", f.Kind, n.name)
			k.do(m, n)
		}
	}
}

func (m *nemesis) randomDelay() time.Duration {
	if m.chance(0.5) {
		return m.between(20*time.Millisecond, time.Second)
	}
	return m.between(time.Second, 10*time.Second)
}

// undoLater undoes a fault, unless everything has been healed meanwhile.
func (m *nemesis) undoLater(fn func()) {
	m.w.after(m.randomDelay(), func() {
		if !m.stop {
			fn()
		}
	})
}

// heal ends every fault.
func (m *nemesis) heal() {
	m.stop = true
	m.w.faults, m.w.busy = false, 0
	m.w.note("nemesis", "heals everything")
	m.w.net.heal()
	if e := m.w.gateway; e != nil {
		e.heal()
	}
	for _, n := range m.w.nodes {
		n.vol.disk.heal()
		n.thaw()
	}
	m.finishUpdate()
	m.restartAndRepair()
}

// finishUpdate completes an update that has begun.
func (m *nemesis) finishUpdate() {
	updated := func(n *node) bool { return n.program.Level == nextLevel }
	if !slices.ContainsFunc(m.w.nodes, updated) {
		return
	}
	for _, n := range m.w.nodes {
		n.program.Level = nextLevel
		if n.life != nil && n.life.program != n.program {
			n.kill()
		}
	}
}

// restartAndRepair stands for the restart policy of the containers, and for the operator. He empties a volume that the cluster refuses, and all of
// them if the log says that the cluster never began (rule F100), and ends a pause of failover.
func (m *nemesis) restartAndRepair() {
	s := m.w.check.newest
	if slices.ContainsFunc(m.w.nodes, func(n *node) bool { return n.life != nil && n.life.m != nil && n.life.m.View().Rule == "F100" }) {
		for _, n := range m.w.nodes {
			n.wipe()
		}
	}
	for _, n := range m.w.nodes {
		if s != nil {
			mb := s.Member(n.vol.inc)
			if mb != nil && (mb.Quarantined || n.life != nil && !mb.Follows(n.life.boots)) {
				n.wipe()
			}
			m.addAgain(n)
		}
		n.start()
	}
	if s != nil && s.Paused { // every node is asked, because one with a new volume cannot do it yet
		for _, n := range m.w.nodes {
			m.pause(n, false)
		}
	}
	m.w.after(500*time.Millisecond, m.restartAndRepair)
}

// Outcome is the result of a run.
type Outcome struct {
	Virtual    time.Duration
	Hash       uint64
	Acked      int
	Admissions int
	Err        error
}

// RunSeed runs a seed: the cluster forms, faults happen, everything is healed. It fails if an invariant is broken, or if the
// cluster does not recover.
func RunSeed(opt Options) (*World, Outcome) { return RunPlan(opt, Draw(opt)) }

// RunPlan is RunSeed with another plan.
func RunPlan(opt Options, p Plan) (*World, Outcome) {
	w := New(opt)
	if opt.Mutant == "" && opt.Seed%3 == 0 {
		w.nodes[opt.Seed/3%uint64(len(w.nodes))].differs = []string{"another image"}
	}
	err := w.runRecovering(p)
	if err != nil {
		w.note("CHECK", "%v", err)
	}
	return w, Outcome{Virtual: w.now, Hash: w.hash, Acked: len(w.check.acks), Admissions: w.check.admissions, Err: err}
}

// runRecovering calls runPlan, and turns a panic of the code under test into a violation.
func (w *World) runRecovering(p Plan) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = &Violation{"panic", fmt.Sprint(r)}
			if w.opt.Mutant == MutantNone {
				err = &Violation{"panic", fmt.Sprintf("%v\n%s", r, debug.Stack())}
			}
		}
	}()
	return w.runPlan(p)
}

const recoveryTimeout = 60 * time.Second

func (w *World) runPlan(p Plan) error {
	for _, n := range w.nodes {
		w.after(w.between(0, 500*time.Millisecond), n.start)
	}
	w.faults = p.Noise
	if !p.Early { // in most runs all nodes have joined before the first fault
		if err := w.awaitHealthy(recoveryTimeout); err != nil {
			return err
		}
	} else if w.opt.Founded {
		if _, err := w.Until(recoveryTimeout, func() bool { s := w.check.newest; return s != nil && s.Phase == cluster.PhasePromoted }); err != nil {
			return err
		}
	}
	m := &nemesis{w: w}
	m.begin(p)
	if err := w.Run(p.Length); err != nil {
		return err
	}
	m.heal()
	if err := w.Run(11 * time.Second); err != nil { // every node that was asked to stop has stopped by then
		return err
	}
	return w.awaitHealthy(recoveryTimeout)
}

// awaitHealthy checks that within d the cluster is healthy and serves clients, and stays so for a while.
func (w *World) awaitHealthy(d time.Duration) error {
	ok, err := w.Until(d, func() bool { return w.Healthy() == "" })
	if err != nil {
		return err
	}
	if !ok {
		w.traceNodeStates()
		return &Violation{"liveness", "after " + d.String() + ": " + w.Healthy()}
	}
	at := w.now
	if err := w.Run(5 * time.Second); err != nil {
		return err
	}
	if w.check.lastAck <= at {
		return &Violation{"liveness", "healthy, but nothing is acknowledged"}
	}
	if w.gateway != nil && w.gateway.quiet && w.gateway.acked <= at {
		return &Violation{"liveness", "healthy, but nothing is acknowledged through the gateway"}
	}
	if why := w.Healthy(); why != "" {
		return &Violation{"liveness", "does not stay healthy: " + why}
	}
	return nil
}

// traceNodeStates writes the state of every node to the trace.
func (w *World) traceNodeStates() {
	if s := w.check.newest; s != nil {
		if text, err := json.Marshal(s); err == nil {
			w.note("state", "at the end: %s", text)
		}
	}
	for _, n := range w.nodes {
		if n.life == nil {
			w.note(string(n.name), "at the end: down")
			continue
		}
		if f := n.life.forming; f != nil {
			if f.f != nil {
				w.note(string(n.name), "at the end: %s", f.f.Why(nil))
			}
			continue
		}
		s := n.life.m.View()
		w.note(string(n.name), "at the end: %s %s; %s task %q epoch %d promise %d position %s known %v streaming %v trouble %q why not %q",
			s.Rule, s.Decision, s.Local.Role, s.Local.Task, s.Local.Epoch, s.Local.Promise, s.Local.Position, s.Local.Known, s.Local.Streaming, s.Local.Trouble, s.Local.WhyNot)
	}
}

// Shrink looks for a shorter plan that fails in the same way. run runs one; at most most are tried.
func Shrink(p Plan, rule string, most int, run func(Plan) error) (Plan, int) {
	tried := 0
	fails := func(q Plan) bool {
		if tried >= most {
			return false
		}
		tried++
		return RuleOf(run(q)) == rule
	}
	for size := (len(p.Faults) + 1) / 2; size >= 1; {
		cut := false
		for at := 0; at < len(p.Faults); {
			q := p
			q.Faults = slices.Delete(slices.Clone(p.Faults), at, min(at+size, len(p.Faults)))
			if fails(q) {
				p, cut = q, true
			} else {
				at += size
			}
		}
		if size == 1 && !cut {
			break
		}
		size = max(1, size/2)
	}
	if p.Noise {
		q := p
		q.Noise = false
		if fails(q) {
			p = q
		}
	}
	return p, tried
}

func (m *nemesis) hangPostgres(n *node) {
	n.stopProcess(byPostgres, "postgres")
	m.undoLater(n.thaw)
}

// stopPostmaster stops the postmaster alone.
func (m *nemesis) stopPostmaster(n *node) {
	if l := n.life; l != nil && l.pg != nil && !l.frozen {
		l.stopPostmaster()
		m.undoLater(n.thaw)
	}
}

func (l *container) stopPostmaster() {
	l.note("postmaster stopped, sessions go on")
	l.pg.postmasterStoppedAt = l.w.now
}

// Healthy returns what is still wrong with the cluster, or "".
func (w *World) Healthy() string {
	s := w.check.newest
	if s == nil {
		return "no state"
	}
	if s.Phase != cluster.PhasePromoted || s.Pending != nil || !s.VotersConfirmed() {
		return fmt.Sprintf("phase %s, pending %v, configurations %d", s.Phase, s.Pending, len(s.Configs))
	}
	members, voters, data, copies := w.size()
	if len(s.Members) != members || len(s.Voters()) != voters || len(s.D.Set) != data {
		return fmt.Sprintf("%d members, %d voters, set of %d", len(s.Members), len(s.Voters()), len(s.D.Set))
	}
	for _, n := range w.nodes {
		l := n.life
		switch {
		case n.nonMember:
			if l != nil && l.pg != nil {
				return string(n.name) + " is no member, and runs postgres"
			}
		case l == nil || l.frozen:
			return string(n.name) + " is down"
		case s.Level != n.program.Level:
			return fmt.Sprintf("%s runs a program of level %d, level %d is in force", n.name, n.program.Level, s.Level)
		case s.IsVoter(n.vol.inc) == n.learner:
			return string(n.name) + " runs from a volume that does not vote yet, or votes as a learner"
		case s.Member(n.vol.inc).Boot != l.boot:
			return string(n.name) + " is not registered"
		case n.witness:
		case l.pg == nil:
			return string(n.name) + " has no postgres"
		case n.vol.inc == s.Primary():
			if !l.pg.gate || !l.pg.rw || len(l.pg.senders) != copies-1 {
				return fmt.Sprintf("%s is the primary, gate open %v, %d senders", n.name, l.pg.gate, len(l.pg.senders))
			}
		case l.pg.gate || l.pg.rw:
			return string(n.name) + " is not the primary and runs read-write"
		case l.pg.recv == nil || l.pg.recv.up.l.vol.inc != s.Primary() || l.pg.recv.diverged:
			return string(n.name) + " does not stream from the primary"
		}
	}
	return ""
}
