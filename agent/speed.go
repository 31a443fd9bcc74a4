// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// PROTOCOL 26.5.
const (
	roundsToName  = 4
	roundsToClear = 2
	suspicionLife = 30 * time.Second // without a new finding
	verdictLife   = 5 * time.Minute
)

const (
	measureLimit = 3 * time.Second
	sampleLife   = 2 * calmRoundInterval
)

// speedWatch measures this node in the primary's rounds, and compares it with its peers (PROTOCOL 26).
type speedWatch struct {
	round   cluster.SpeedRound // the last one; zero: none lately
	beganAt time.Duration
	sample  *cluster.SpeedSample // of that round, or the one before
	judged  bool

	disk, network verdict
}

// verdict is what successive rounds say about a disk or a network.
type verdict struct {
	slow     bool
	evidence cluster.SpeedFinding // the last one against it
	since    time.Duration        // the first of those
	foundAt  time.Duration        // and the last
	against  int                  // rounds
	inFavor  int                  // rounds since foundAt
}

func (v *verdict) record(now time.Duration, f cluster.SpeedFinding) {
	switch {
	case f.Grade == cluster.SpeedSlow, f.Grade == cluster.SpeedUnproven && v.slow:
		v.against++
		v.slow, v.evidence, v.since, v.foundAt, v.inFavor = v.against >= roundsToName, f, cmp.Or(v.since, now), now, 0
	case f.Grade == cluster.SpeedFine:
		v.inFavor++
		if !v.slow || v.inFavor >= roundsToClear {
			*v = verdict{}
		}
	}
}

func (v *verdict) expire(now time.Duration) {
	if age := now - v.foundAt; age > verdictLife || (age > suspicionLife && !v.slow) {
		*v = verdict{}
	}
}

func (w *speedWatch) slow() bool { return w.disk.slow || w.network.slow }

// step judges a round when it is complete or over, and joins the next one.
func (w *speedWatch) step(m *Machine) {
	was := w.slow()
	w.disk.expire(m.now)
	w.network.expire(m.now)
	next := w.ordered(m)
	begins := next.ID != 0 && next != w.round
	if w.round.ID != 0 && !w.judged {
		if all, complete := w.samples(m); complete || begins || m.now >= w.beganAt+roundInterval {
			w.judge(m, all)
		}
	}
	switch {
	case begins && !m.opt.Witness && !m.tasks.inBackground(TaskMeasure):
		w.begin(m, next)
	case next.ID == 0 && m.now > w.beganAt+sampleLife:
		w.round, w.sample = cluster.SpeedRound{}, nil
	}
	switch {
	case w.slow() && !was:
		m.log(true, "this node is slow", "", w.worst().evidence.Figures)
	case !w.slow() && was:
		m.logInfo("this node no longer counts as slow")
	}
}

// ordered is the round that the primary asks for, or zero.
func (w *speedWatch) ordered(m *Machine) cluster.SpeedRound {
	if m.isPrimary() {
		return m.node.rounds.advance(m)
	}
	if p := m.peers.get(m.st.Primary()); m.present(p) {
		return p.status.Speed.Round
	}
	return cluster.SpeedRound{}
}

func (w *speedWatch) begin(m *Machine, r cluster.SpeedRound) {
	w.round, w.beganAt, w.judged = r, m.now, false
	mayHandOver := m.isPrimary() && max(w.disk.against, w.network.against) >= roundsToName-1
	t := MeasureTask{Disk: r.Disks, Unlogged: mayHandOver}
	for _, p := range m.peers {
		if r.Links && m.present(p) && p.status.Speed.Sample != nil { // an older version would refuse the connection
			t.Links = append(t.Links, p.inc)
		}
	}
	m.runTask(Task{Kind: TaskMeasure, Limit: measureLimit, Measure: t})
}

func (w *speedWatch) onMeasured(m *Machine, e Done) {
	s := e.Result.Speed
	if e.Err == nil {
		s.Node, s.Round = m.opt.Self, w.round.ID
		w.sample, m.node.slowPrimary.unlogged = &s, e.Result.Unlogged
	}
}

// samples returns those of this round, and whether every data node that is present has given one.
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
	for _, p := range m.peers {
		if mb := m.st.Member(p.inc); mb != nil && !mb.Witness && m.present(p) {
			add(p.status.Speed.Sample)
		}
	}
	return all, complete
}

func (w *speedWatch) judge(m *Machine, all cluster.SpeedSamples) {
	w.judged = true
	if len(all) > 0 && all[0] == w.sample {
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

func (w *speedWatch) report(ordered cluster.SpeedRound) cluster.Speed {
	return cluster.Speed{Round: ordered, Sample: w.sample, SlowDisk: w.disk.slow, SlowNetwork: w.network.slow}
}

// shedsReaders reports whether this standby is slow, and its readers have a better place.
func (w *speedWatch) shedsReaders(m *Machine) bool {
	return w.slow() && m.anyMember(func(p *peer) bool { return m.present(p) && p.status.Serving && !p.status.Speed.Slow() })
}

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
