// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft"
)

// Mutant is a broken build that the checkers must catch.
type Mutant string

// The mutants, with the rule of PROTOCOL that each breaks.
const (
	MutantNone Mutant = ""

	MutantLSN      Mutant = "candidate by lsn alone"                    // 1.5
	MutantCoverage Mutant = "coverage off by one"                       // 3.2.a
	MutantUnknown  Mutant = "unknown position counted for coverage"     // 3.2.a, 5.2.f
	MutantReport   Mutant = "report before fence"                       // 5.2.b
	MutantEarly    Mutant = "position read before the receiver is gone" // 5.2.b
	MutantConninfo Mutant = "fence by primary_conninfo"                 // 5.2.b
	MutantPark     Mutant = "receiver ended before the file is parked"  // 5.2.b
	MutantFiles    Mutant = "position from files while a process lives" // 5.2.f
	MutantPromise  Mutant = "promise is not durable"                    // 1.7
	MutantStale    Mutant = "report of an older election accepted"      // 5.2.g
	MutantGuards   Mutant = "guards not rechecked at apply"             // 2.4
	MutantTwo      Mutant = "two open elections"                        // 2.3
	MutantLevel    Mutant = "command of the next level counts at once"  // 2.5.a
	MutantVoid     Mutant = "void timeline discounted in the choice"    // 5.5.e

	MutantAttach   Mutant = "diverged node attaches"                        // 5.5.c, 5.5.e
	MutantTimeline Mutant = "timeline is the parent's plus one"             // 5.5.a
	MutantFlushed  Mutant = "flushed is a lie"                              // 5.7.c
	MutantGap      Mutant = "stub below the newest timeline stripped"       // 5.5.f
	MutantReader   Mutant = "reader left in the way of the re-attach"       // 5.5.g
	MutantReboot   Mutant = "restart in place after a reboot of the kernel" // 5.8
	MutantAlone    Mutant = "served without a majority of grants"           // 4.1, 5.6.a

	MutantClock    Mutant = "clocks drift without bound"        // 4.4
	MutantNoWait   Mutant = "no lease wait"                     // 5.3.c
	MutantLeader   Mutant = "leader-only lease"                 // 4.1
	MutantReceipt  Mutant = "expiry from the receipt"           // 4.1
	MutantForgets  Mutant = "restarted voter forgets its grant" // 4.2
	MutantGrants   Mutant = "grant after the fence"             // 4.3
	MutantNoKill   Mutant = "neither pid 1 nor watchdog kills"  // 4.5
	MutantPostm    Mutant = "kill of the postmaster alone"      // 4.5.b
	MutantWatchdog Mutant = "watchdog absent"                   // 4.5.c
	MutantResume   Mutant = "continued without a new deadline"  // 4.5.d
	MutantRevive   Mutant = "a refusal continues postgres"      // 4.5.d
	MutantShorter  Mutant = "smaller lease at once"             // 4.7
	MutantFsync    Mutant = "promise fsync error survived"      // 4.9

	MutantEvidence Mutant = "a time-out counts as evidence"          // 6.3
	MutantOwnClose Mutant = "our own close counts as evidence"       // 6.3
	MutantAsync    Mutant = "async skips the lease wait on evidence" // 3.5.c
	MutantGoodbye  Mutant = "goodbye before postgres has ended"      // 6.1

	MutantBarrier Mutant = "no barrier"                       // 3.3.a
	MutantSmaller Mutant = "smaller set counts at once"       // 3.3.a, 9.13
	MutantEmpty   Mutant = "empty list at start"              // 3.1.e
	MutantArmed   Mutant = "k 0 to 1 without the checkpoints" // 3.3.e

	MutantOldBoot Mutant = "older boot number accepted"            // 1.13
	MutantMarker  Mutant = "no marker on a half-rewound directory" // 8.2
	MutantRewind  Mutant = "rewind before the source's checkpoint" // 8.3.c
)

// fencesLate reports whether the position is read before the WAL receiver has ended.
func (m Mutant) fencesLate() bool { return m == MutantReport || m == MutantEarly }

// Mutants lists all.
func Mutants() []Mutant {
	var all []Mutant
	for _, x := range mutants {
		all = append(all, x.name)
	}
	return all
}

// mutantSpec describes how a mutant is run.
type mutantSpec struct {
	name     Mutant
	maxSeeds int      // seeds within which it must be caught
	with     []string // faults that happen in each run
	scenario string   // played in place of random faults, which seldom arrange what the mutant needs
	liveness bool     // it breaks liveness only
	opt      func(*Options)
}

func fiveDataNodes(o *Options) { o.Data, o.Witnesses = 5, 0 }

func asyncMode(o *Options) { o.Mode = "async" }

func faultsDuringGrowth(o *Options) { o.Early, o.Founded = true, true }

var mutants = []mutantSpec{
	{name: MutantCoverage, maxSeeds: 40},
	{name: MutantUnknown, maxSeeds: 100, scenario: "promoted-with-the-only-copy.txt"},
	{name: MutantReport, maxSeeds: 200, with: []string{"forge resets"}},
	{name: MutantEarly, maxSeeds: 200, with: []string{"forge resets"}},
	{name: MutantConninfo, maxSeeds: 200, with: []string{"forge resets", "block replay"}},
	{name: MutantPark, maxSeeds: 200, with: []string{"forge resets"}},
	{name: MutantFiles, maxSeeds: 100, with: []string{"kill postgres"}},
	{name: MutantPromise, maxSeeds: 80},
	{name: MutantStale, maxSeeds: 100, with: []string{"kill"}},
	{name: MutantGuards, maxSeeds: 100},
	{name: MutantTwo, maxSeeds: 400},
	{name: MutantLevel, maxSeeds: 40, with: []string{"update"}},
	{name: MutantVoid, maxSeeds: 400, with: []string{"kill", "isolate", "forge resets"}},
	{name: MutantAttach, maxSeeds: 80},
	{name: MutantTimeline, maxSeeds: 100, with: []string{"kill"}},
	{name: MutantFlushed, maxSeeds: 80},
	{name: MutantGap, maxSeeds: 200, with: []string{"kill all", "kill"}, liveness: true},
	{name: MutantReader, maxSeeds: 100, with: []string{"block replay", "kill"}, liveness: true},
	{name: MutantReboot, maxSeeds: 100, with: []string{"reboot"}},
	{name: MutantAlone, maxSeeds: 100, with: []string{"isolate"}},
	{name: MutantClock, maxSeeds: 80},
	{name: MutantNoWait, maxSeeds: 400, with: []string{"hung disk", "cut replication", "cut one way"}},
	{name: MutantLeader, maxSeeds: 1000, with: []string{"split"}, opt: fiveDataNodes},
	{name: MutantForgets, maxSeeds: 1000, with: []string{"kill", "kill and restart at once", "cut one way"}},
	{name: MutantGrants, maxSeeds: 200, with: []string{"hung disk", "cut one way"}},
	{name: MutantNoKill, maxSeeds: 80},
	{name: MutantPostm, maxSeeds: 100},
	{name: MutantWatchdog, maxSeeds: 100, with: []string{"stop pid 1"}},
	{name: MutantResume, maxSeeds: 100, with: []string{"stall the others", "stop pid 1"}},
	{name: MutantRevive, maxSeeds: 100, with: []string{"isolate", "cut links only"}},
	{name: MutantFsync, maxSeeds: 200, with: []string{"full disk", "kill"}},
	{name: MutantEvidence, maxSeeds: 80},
	{name: MutantOwnClose, maxSeeds: 200, with: []string{"close a link"}},
	{name: MutantAsync, maxSeeds: 200, with: []string{"forge resets"}, opt: asyncMode},
	{name: MutantGoodbye, maxSeeds: 40, with: []string{"stop"}},
	{name: MutantBarrier, maxSeeds: 200, with: []string{"kill", "cut replication"}, opt: faultsDuringGrowth},
	{name: MutantEmpty, maxSeeds: 100, with: []string{"kill", "cut replication"}},
	{name: MutantArmed, maxSeeds: 400, with: []string{"kill", "cut replication"}, opt: faultsDuringGrowth},
	{name: MutantOldBoot, maxSeeds: 100, scenario: "rolled-back-volume.txt"},
	{name: MutantMarker, maxSeeds: 200, with: []string{"forge resets", "kill", "kill and restart at once"}},
	{name: MutantRewind, maxSeeds: 300, with: []string{"forge resets", "isolate"}},
}

// This file has the mutants that change the input or the output of the real code. The other mutants are single lines in
// the simulated Postgres, disk and network.

// mutantState is what mutants remember while a container runs.
type mutantState struct {
	renews  map[cluster.Incarnation]cluster.Renew
	granted bool
}

func newMutantState() mutantState {
	return mutantState{renews: map[cluster.Incarnation]cluster.Renew{}}
}

// silence is how long a link may be silent. With MutantEvidence that is shorter, because the end of such a link counts.
func (m Mutant) silence() time.Duration {
	if m == MutantEvidence {
		return linkSilence / 10
	}
	return linkSilence
}

// position changes what a node knows of its end of WAL.
func (m Mutant) position(l *container, r *agent.Result) {
	s := l.fsm.State()
	if s == nil || !r.Known {
		return
	}
	electing := s.Phase == cluster.PhaseElecting
	switch {
	case m == MutantAttach && !electing, m == MutantRewind && l.vol.pg.trusted, m == MutantVoid && electing:
		if fit, fork := s.FitsState(r.Position, 0); fit == cluster.FitDiverged && fork != 0 {
			r.Position = cluster.Position{Timeline: s.TimelineAt(fork, r.Position.Timeline), LSN: fork}
		}
	default:
	}
}

// visibleState changes the state that a machine is shown.
func (m Mutant) visibleState(s *cluster.State, self cluster.Incarnation) *cluster.State {
	if s.Phase == cluster.PhaseElecting {
		return m.electing(s)
	}
	if m == MutantAsync && s.Primary() != self && s.Primary() != 0 {
		n := s.Clone()
		n.D.Mode = cluster.ModeQuorum
		return n
	}
	return s
}

// electing changes the state by which an election is decided.
func (m Mutant) electing(s *cluster.State) *cluster.State {
	n := s.Clone()
	switch m {
	case MutantCoverage:
		n.D.K = min(n.D.K+1, len(n.D.Set))
	case MutantAsync:
		n.D.Mode = cluster.ModeQuorum
	default:
		return s
	}
	return n
}

// apply is cluster.Apply of the mutant's build.
func (m Mutant) apply(s *cluster.State, index uint64, c cluster.Command) (*cluster.State, []cluster.Event) {
	old := s
	switch {
	case c.Elect != nil:
		s, c = m.elect(s, c)
	case m == MutantTwo && c.BeginElection != nil && s.Phase == cluster.PhaseElecting:
		s = s.Clone()
		s.Phase = cluster.PhasePromoted
	case m == MutantOldBoot && c.Register != nil && s.Member(c.Register.Inc) != nil:
		s = s.Clone()
		s.Member(c.Register.Inc).Boot = cluster.Boot{}
	}
	n, events := cluster.Apply(s, index, c)
	if n == s {
		return old, events
	}
	return m.applied(old, n, c), events
}

func (m Mutant) elect(s *cluster.State, c cluster.Command) (*cluster.State, cluster.Command) {
	s = m.electing(s)
	e := *c.Elect
	switch m {
	case MutantLSN:
		e.Reports = slices.Clone(e.Reports)
		best := slices.MaxFunc(e.Reports, func(a, b cluster.Report) int {
			rank := func(r cluster.Report) int {
				if !r.Known || !r.Eligible || !s.InSets(r.Inc) {
					return 0
				}
				return int(r.Position.LSN)
			}
			return rank(a) - rank(b)
		})
		for i := range e.Reports {
			if r := &e.Reports[i]; r.Known && r.Position.Compare(best.Position) > 0 {
				r.Position = best.Position
			}
		}
		e.Candidate = best.Inc
	case MutantGuards:
		if s.Phase == cluster.PhasePromoting && e.Epoch == s.Epoch().Epoch {
			s = s.Clone()
			s.Phase = cluster.PhaseElecting
			s.Election = cluster.Election{Epoch: e.Epoch, Index: e.Election}
		}
	default:
	}
	c.Elect = &e
	return s, c
}

// applied changes the state that a command has made.
func (m Mutant) applied(old, s *cluster.State, c cluster.Command) *cluster.State {
	n := s.Clone()
	switch {
	case m == MutantSmaller && c.ChangeD != nil && len(s.Pending.Set) < len(s.D.Set):
		n.D, n.Pending = *n.Pending, nil
	case m == MutantTimeline && c.Elect != nil:
		e := &n.Epochs[len(n.Epochs)-1]
		e.Timeline = e.Elected.Timeline + 1
		n.HighestTL = max(old.HighestTL, e.Timeline)
	case c.Elect != nil && (m == MutantCoverage || m == MutantAsync):
		n.D, n.Pending, n.Reverting = old.D, old.Pending, old.Reverting
	default:
		return s
	}
	return n
}

// event changes what a machine is told.
func (m Mutant) event(l *container, e agent.Event) agent.Event {
	switch x := e.(type) {
	case agent.Received:
		m.received(l, &x)
		return x
	case agent.Applied:
		m.stateApplied(l, x.State)
	case agent.StopRequested:
		if m == MutantGoodbye {
			l.end(true)
		}
	}
	return e
}

func (m Mutant) stateApplied(l *container, s *cluster.State) {
	switch m {
	case MutantStale:
		if s.Phase != cluster.PhaseElecting || l.core.Role().Self != raft.Leader {
			return
		}
		for _, n := range l.w.nodes {
			if r := n.lastReport; r != nil && n.life != nil && n.life != l && s.Member(r.Inc) != nil {
				c := *r
				c.Boot, c.Election, c.Promise = s.Member(r.Inc).Boot, s.Election.Index, s.Election.Epoch
				l.post(agent.Received{From: r.Inc, Boot: n.life.boot, Env: cluster.Envelope{Report: &c}})
			}
		}
	default:
	}
}

func (m Mutant) received(l *container, x *agent.Received) {
	env := &x.Env
	switch {
	case env.Renew != nil:
		l.mutantState.renews[x.From] = *env.Renew
		if m == MutantNoWait {
			r := *env.Renew
			r.LeaseMS = 0
			env.Renew = &r
		}
	case env.Refuse != nil && m == MutantRevive && l.suspended:
		s := l.fsm.State()
		env.Grant = &cluster.Grant{Epoch: env.Refuse.Epoch, T0: int64(l.localTime()), LeaseMS: s.LeaseMS, Config: s.Configs[len(s.Configs)-1].Index}
		env.Refuse = nil
	case env.Grant != nil && m == MutantReceipt:
		g := *env.Grant
		g.T0 = int64(l.localTime())
		env.Grant = &g
	case env.Grant != nil && m == MutantLeader && l.fsm.State() != nil && x.From == cluster.Incarnation(l.core.Role().Leader):
		m.allGrant(l, *env.Grant, x.From)
	case env.Report != nil:
		r := *env.Report
		if m == MutantUnknown && !r.Known && r.Eligible {
			r.Known, r.Position = true, cluster.Position{Timeline: 1, LSN: 1}
		}
		env.Report = &r
	case env.Status != nil && m == MutantRewind:
		s := *env.Status
		s.Checkpoint = s.Checkpoint || s.Role == cluster.RoleServing || s.Role == cluster.RolePromoting
		env.Status = &s
	}
}

func (m Mutant) allGrant(l *container, g cluster.Grant, but cluster.Incarnation) {
	for _, n := range l.w.nodes {
		if n.life != nil && n.life != l && n.vol.inc != but {
			l.post(agent.Received{From: n.vol.inc, Boot: n.life.boot, Env: cluster.Envelope{Grant: &g}})
		}
	}
}

// action changes what a machine wants done.
func (m Mutant) action(l *container, a agent.Action) agent.Action {
	switch x := a.(type) {
	case agent.Send:
		m.send(l, &x)
		return x
	case agent.Propose:
		if c := x.Command; m == MutantGuards && c.Elect != nil { // the command comes twice
			l.after(byAgent, 20*time.Millisecond, func() {
				_ = l.core.Propose(c.Encode())
				l.pumpSoon()
			})
		}
	}
	return a
}

func (m Mutant) send(l *container, x *agent.Send) {
	env := &x.Env
	switch {
	case env.Renew != nil && m == MutantAlone:
		m.allGrant(l, cluster.Grant(*env.Renew), 0)
	case env.Renew != nil && m == MutantLeader && l.core.Role().Self == raft.Leader:
		m.allGrant(l, cluster.Grant(*env.Renew), 0)
	case env.Grant != nil:
		l.mutantState.granted = true
		if m == MutantNoWait {
			g := cluster.Grant(l.mutantState.renews[x.To])
			env.Grant = &g
		}
	case env.Refuse != nil && m == MutantGrants:
		g := cluster.Grant(l.mutantState.renews[x.To])
		env.Refuse, env.Grant = nil, &g
	case env.Status != nil && m == MutantForgets && !l.mutantState.granted:
		s := *env.Status
		s.GrantAgeMS = -1
		env.Status = &s
	case env.Report != nil:
		r := *env.Report
		l.n.lastReport = env.Report
		if m == MutantForgets && !l.mutantState.granted {
			r.GrantLeaseMS = 0
		}
		if m == MutantShorter {
			r.GrantLeaseMS = l.fsm.State().LeaseMS
		}
		env.Report = &r
	}
}
