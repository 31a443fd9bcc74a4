// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// A primary with a slow disk or network delays every commit, but keeps its lease, so no failover replaces it. While
// commits wait, the nodes measure themselves in rounds, and several rounds add up to a verdict on each (speed.go). This
// file decides whether a primary that is found slow hands over to a faster standby, or else says why it stays.

// How long a primary must have been slow before it hands over, and how seldom that happens (PROTOCOL 26.6, 26.8).
const (
	sufferingLimit     = 30 * time.Second
	evidenceSpan       = 20 * time.Second // on a busy primary some commit has always been waiting
	probation          = 10 * time.Minute
	slowHandoverRepeat = time.Minute
)

// slowPrimary is what decides whether a primary that is slow hands over.
type slowPrimary struct {
	obstacle string // why it does not, as a sentence
	command  string // that overcomes it
	imminent bool   // it will if the next rounds agree
	unlogged bool   // the data had unlogged relations in the last round; only known while this node is slow

	slowAt  time.Duration // when it last was; zero: not in this epoch
	proven  bool          // it has once served for the time of probation without being slow
	triedAt time.Duration
}

// considerHandover is called after each round.
func (j *speedJob) considerHandover(v *verdict) {
	s := &j.primary
	s.obstacle, s.command, s.imminent = "", "", false
	if !v.slow {
		return
	}
	// If the last primary was slow too, the load may be the cause, and another handover would not help. So this one
	// must first have served for a while, the probation, without being slow.
	s.proven, s.slowAt = s.proven || j.now >= max(s.slowAt, j.epochAt)+probation, j.now

	// A better node is a synchronous standby that streams, and that the last finding names as faster than this one.
	better := func(p *peer) bool {
		streams := j.present(p) && p.status.Streaming && j.st.InSets(p.inc)
		return streams && slices.Contains(v.evidence.Better, p.inc) && !p.status.Speed.Slow()
	}
	// The penalty sums up what speaks against a node as the primary. The target must have less of that than this node.
	own := j.host.Status()
	target, lost := j.host.cheapestSuccessor(handoverForSlowness, func(p *peer) bool {
		return better(p) && p.status.CandidatePenalty()-len(p.status.Unready) < own.CandidatePenalty() // slots count as a loss
	})
	fast := slices.DeleteFunc(slices.Clone(j.peers), func(p *peer) bool { return !better(p) })
	switch {
	// The next primary and the K standbys that its commits wait for must all be fast.
	case target == 0 || len(fast) <= j.st.D.K:
		s.obstacle = "It stays the primary, because no other node could commit without a slow one"
	case j.opt.KeepSlowPrimary:
		s.obstacle = "It stays the primary, because PGQUORUM_REPLACE_SLOW_PRIMARY is off"
	case j.st.Paused:
		s.obstacle = "It stays the primary while failover is paused"
	case !s.proven && j.st.ResignationBefore(j.epoch()) == cluster.ResignationSlow:
		s.obstacle = "It stays the primary, because the last one was slow too"
	case lost != 0:
		s.obstacle, s.command = lost.objection()
	case j.host.changeUnderWay(noChange) != noChange || j.tasks.foreground != nil:
	default:
		// waits is how long commits have been waiting. Slowness alone is no reason to hand over: clients must suffer
		// from it, and the round that has just ended must confirm it.
		waits := &j.rounds.waits
		s.imminent = waits.reaches(strainToMeasure) && s.triedAt == 0
		confirmed := v.foundAt == j.now && j.now >= v.since+evidenceSpan
		if confirmed && waits.reaches(sufferingLimit) && j.tryRepeatSince(&s.triedAt, slowHandoverRepeat) {
			j.host.beginHandover(handoverOrder{kind: handoverForSlowness, target: target, figures: v.evidence.Figures})
		} else if j.rounds.bulk.aboutToArrive() {
			s.obstacle = "It stays the primary for now, because a bulk write is about to reach a standby"
		}
	}
}
