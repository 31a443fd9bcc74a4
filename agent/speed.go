// SPDX-License-Identifier: Apache-2.0

package agent

// A node cannot tell by itself whether its disk or network is slow, or only busy. So while something waits, the primary
// announces rounds in its status (speed_rounds.go). In a round, every data node measures itself and publishes the sample in its
// own status. Each then compares its sample with the others, and judges only itself. One round proves little, so it takes
// several to call a node slow, and several to clear it (PROTOCOL 26).

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// How rounds add up to a verdict (PROTOCOL 26.5).
const (
	roundsToName  = 4                // that find a node slow, without one to the contrary
	roundsToClear = 2                // in a row that find a slow node fine
	suspicionLife = 30 * time.Second // how long fewer findings than roundsToName count without a new one
	verdictLife   = 5 * time.Minute  // how long a node counts as slow without a new finding
)

const (
	measureLimit = 3 * time.Second
	sampleLife   = 2 * calmRoundInterval // after the last round
)

// speedWatch measures this node in the primary's rounds, and compares it with its peers.
type speedWatch struct {
	round   cluster.SpeedRound   // the last one that this node has joined; zero: none lately
	beganAt time.Duration        // when it joined
	sample  *cluster.SpeedSample // of that round or, while this node still measures, of the one before
	judged  bool                 // that round has been counted in the verdicts

	disk, network verdict
}

// verdict is what successive rounds say about a disk or a network. The zero value suspects nothing.
type verdict struct {
	slow     bool
	evidence cluster.SpeedFinding // the last finding against it
	since    time.Duration        // the time of the first such finding
	foundAt  time.Duration        // and of the last
	against  int                  // how many there were
	inFavor  int                  // rounds since foundAt that have found it fine
}

// record counts the finding of one round. One that is inconclusive changes nothing.
func (v *verdict) record(now time.Duration, f cluster.SpeedFinding) {
	// Unproven means that the node looks slow, but that no trial, a test write or transfer, has confirmed it.
	isStillSlow := v.slow && f.Grade == cluster.SpeedUnproven // a trial is not repeated once the verdict stands
	switch {
	case f.Grade == cluster.SpeedSlow, isStillSlow:
		v.against++
		v.inFavor = 0
		v.slow = v.against >= roundsToName
		v.evidence = f
		v.since = cmp.Or(v.since, now)
		v.foundAt = now
	case f.Grade == cluster.SpeedFine:
		v.inFavor++
		if !v.slow || v.inFavor >= roundsToClear {
			*v = verdict{}
		}
	}
}

// expire forgets findings that no round has confirmed lately.
func (v *verdict) expire(now time.Duration) {
	life := suspicionLife
	if v.slow {
		life = verdictLife
	}
	if now-v.foundAt > life {
		*v = verdict{}
	}
}

func (w *speedWatch) slow() bool { return w.disk.slow || w.network.slow }

// step judges a round when it is complete or over, and joins the next one.
func (w *speedWatch) step(m *Machine) {
	wasSlow := w.slow()
	w.disk.expire(m.now)
	w.network.expire(m.now)

	next := w.ordered(m)
	hasNextBegun := next.ID != 0 && next != w.round
	w.judgeIfOver(m, hasNextBegun)
	canMeasure := !m.opt.Witness && !m.tasks.inBackground(TaskMeasure)
	haveRoundsEnded := next.ID == 0 && m.now > w.beganAt+sampleLife
	switch {
	case hasNextBegun && canMeasure:
		w.begin(m, next)
	case haveRoundsEnded:
		w.round, w.sample = cluster.SpeedRound{}, nil
	}

	switch {
	case w.slow() && !wasSlow:
		m.log(true, "this node is slow", "", w.worst().evidence.Figures)
	case !w.slow() && wasSlow:
		m.logInfo("this node no longer counts as slow")
	}
}

// ordered is the round that the primary asks for, or zero. On the primary it begins a round that is due.
func (w *speedWatch) ordered(m *Machine) cluster.SpeedRound {
	if m.isPrimary() {
		return m.node.rounds.advance(m)
	}
	primary := m.peers.get(m.st.Primary())
	if !m.present(primary) {
		return cluster.SpeedRound{}
	}
	return primary.status.Speed.Round
}

// begin joins a round, and starts to measure.
func (w *speedWatch) begin(m *Machine, r cluster.SpeedRound) {
	w.round, w.beganAt, w.judged = r, m.now, false
	// If this round may complete the verdict on a primary, it has to know what a handover would lose.
	mayHandOver := m.isPrimary() && max(w.disk.against, w.network.against) >= roundsToName-1
	t := MeasureTask{Disk: r.Disks, Unlogged: mayHandOver}
	for _, p := range m.peers {
		takesPart := m.present(p) && p.status.Speed.Sample != nil // an older version would refuse the connection
		if r.Links && takesPart {
			t.Links = append(t.Links, p.inc)
		}
	}
	m.runTask(Task{Kind: TaskMeasure, Limit: measureLimit, Measure: t})
}

// onMeasured keeps this node's sample, which its next status publishes.
func (w *speedWatch) onMeasured(m *Machine, e Done) {
	if e.Err != nil {
		return
	}
	sample := e.Result.Speed
	sample.Node, sample.Round = m.opt.Self, w.round.ID
	w.sample = &sample
	m.node.slowPrimary.unlogged = e.Result.Unlogged
}

// judgeIfOver judges the present round once: when all samples are there, or when it is too late for the rest.
func (w *speedWatch) judgeIfOver(m *Machine, hasNextBegun bool) {
	if w.round.ID == 0 || w.judged {
		return
	}
	all, complete := w.samples(m)
	isOver := hasNextBegun || m.now >= w.beganAt+roundInterval
	if complete || isOver {
		w.judge(m, all)
	}
}

// samples returns those of this round, this node's first, and whether every data node that is present has given one.
func (w *speedWatch) samples(m *Machine) (all cluster.SpeedSamples, complete bool) {
	complete = true
	add := func(s *cluster.SpeedSample) {
		if s != nil && s.Round == w.round.ID {
			all = append(all, s)
		} else {
			complete = false
		}
	}
	add(w.sample)
	for _, p := range presentDataNodes(m) {
		add(p.status.Speed.Sample)
	}
	return all, complete
}

// judge counts a round in the verdicts on this node. A primary then plans the next round, and may hand over.
func (w *speedWatch) judge(m *Machine, all cluster.SpeedSamples) {
	w.judged = true
	hasOwnSample := len(all) > 0 && all[0] == w.sample
	if hasOwnSample {
		w.disk.record(m.now, all.JudgeDisk(w.sample))
		w.network.record(m.now, all.JudgeNetwork(w.sample))
	}
	if m.serves() {
		m.node.rounds.review(m, all)
		m.node.slowPrimary.consider(m, w.worst())
	}
}

// worst is the verdict that makes this node slow, if any does.
func (w *speedWatch) worst() *verdict {
	if w.disk.slow {
		return &w.disk
	}
	return &w.network
}

// report is this node's part of the status.
func (w *speedWatch) report(ordered cluster.SpeedRound) cluster.Speed {
	return cluster.Speed{Round: ordered, Sample: w.sample, SlowDisk: w.disk.slow, SlowNetwork: w.network.slow}
}

// shedsReaders reports whether this standby is slow, and its readers have a better place.
func (w *speedWatch) shedsReaders(m *Machine) bool {
	isFastPrimary := func(p *peer) bool { return m.present(p) && p.status.Serving && !p.status.Speed.Slow() }
	return w.slow() && m.anyMember(isFastPrimary)
}

// addProblem reports a slow node. On a primary it also says what keeps it from handing over.
func (w *speedWatch) addProblem(l *cluster.Problems, primary *slowPrimary) {
	if !w.slow() {
		return
	}
	part := "network"
	if w.disk.slow {
		part = "disk"
	}
	p := cluster.Problem{
		Code: "node_slow", Severity: cluster.SeverityError, Summary: "its " + part + " is slow: " + w.worst().evidence.Figures,
		Remedy: "Check that machine's " + part + " and its provider's limits", Command: primary.command,
	}
	if primary.obstacle != "" {
		p.Remedy += ". " + primary.obstacle
	}
	*l = append(*l, p)
}
