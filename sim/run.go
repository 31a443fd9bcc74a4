// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"encoding/json"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// Outcome is the result of a run.
type Outcome struct {
	Virtual    time.Duration
	Hash       uint64
	Acked      int
	Admissions int
	Err        error
}

// RunSeed runs a seed: the cluster forms, faults happen, everything is healed. It fails if an invariant is broken, or
// if the cluster does not recover.
func RunSeed(opt Options) (*World, Outcome) { return RunPlan(opt, DrawPlan(opt)) }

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
	if w.opt.Degrade == cluster.DegradeAuto {
		return w.awaitHealthy(recoveryTimeout + agent.MaxProbation)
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
				return string(n.name) + " is not a member, and runs postgres"
			}
		case l == nil || l.frozen || l.suspended:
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
		case l.m.Status().StuckWhy != "":
			return string(n.name) + " still reports that it is stuck"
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
	return w.configDifference(s)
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
				w.note(string(n.name), "at the end: %s", f.f.WaitReason(nil))
			}
			continue
		}
		s := n.life.m.View()
		w.note(string(n.name), "at the end: %s %s; %s task %q epoch %d promise %d position %s known %v streaming %v trouble %q why not %q",
			s.Rule, s.Decision, s.Local.Role, s.Local.Task, s.Local.Epoch, s.Local.Promise, s.Local.Position, s.Local.Known, s.Local.Streaming, s.Local.Problems.Trouble(), s.Local.WhyNot)
	}
}
