// SPDX-License-Identifier: Apache-2.0

package cluster

// A node whose WAL was reset or has lost its end reports no position, so that it never replaces a sound copy. But it may
// be all that is left: in a cluster of one node, or if every node has had the same treatment. The election then counts the
// position of the best such node, and of no other. Like one that an operator forces, it is marked as possibly losing
// commits, and the winner alone is the new durability set (PROTOCOL 9.18).

import "slices"

// admitLastResort changes the reports of the tally accordingly, if that is the case.
func (t *Tally) admitLastResort() {
	best := t.bestDiscontinued()
	// A WAL in that condition is called discontinued. Below LevelForced, some member runs a program that knows no
	// election with a loss.
	if best == nil || t.State.Level < LevelForced {
		return
	}
	if !t.noSoundCopyExists() && !t.soundCopiesGivenUp() {
		return
	}
	view := *t.LeaderView
	view.Reports = slices.Clone(view.Reports)
	for i := range view.Reports {
		view.Reports[i].Known = view.Reports[i].Inc == best.Inc
	}
	t.LeaderView, t.lastResort = &view, true
}

// bestDiscontinued returns the report of the preferred voter among those with a discontinued WAL, or nil.
func (t *Tally) bestDiscontinued() *TimedReport {
	var best *TimedReport
	for i := range t.Reports {
		r := &t.Reports[i]
		status := t.currentStatus(r.Inc)
		if status == nil || status.Holds != HoldsDiscontinued {
			continue
		}
		hasReadWAL := r.Position == status.Position // a node sends its first report before that
		mayBePrimary := r.Eligible && t.State.IsVoter(r.Inc)
		if !hasReadWAL || !t.isValid(r) || !mayBePrimary {
			continue
		}
		if best == nil || t.compareCandidates(r, best) < 0 {
			best = r
		}
	}
	return best
}

// noSoundCopyExists reports whether every data node says that it lacks the cluster's present data, or has it with a
// discontinued WAL. Of the latter, each must have reported, or the best could be passed over.
func (t *Tally) noSoundCopyExists() bool {
	for _, m := range t.State.Members {
		if m.Witness || m.Quarantined {
			continue
		}
		status := t.currentStatus(m.Inc)
		if status == nil || status.Holds == "" {
			return false
		}
		hasReported := slices.ContainsFunc(t.Reports, func(r TimedReport) bool { return r.Inc == m.Inc && r.Position == status.Position })
		if status.Holds == HoldsDiscontinued && !hasReported {
			return false
		}
	}
	return true
}

// soundCopiesGivenUp reports whether an operator accepts the loss, and no voter has reported a position although all have
// had time to.
func (t *Tally) soundCopiesGivenUp() bool {
	voterHasPosition := slices.ContainsFunc(t.Reports, func(r TimedReport) bool { return t.hasPosition(&r) && t.State.IsVoter(r.Inc) })
	// PrimaryAlone is the time that nodes get to report, and PhaseAge that for which the election has been open.
	return t.Force && t.PhaseAge >= PrimaryAlone && !voterHasPosition
}

// currentStatus returns what a linked node has just reported, or nil.
func (t *Tally) currentStatus(inc Incarnation) *Status {
	p := t.peer(inc)
	if p == nil || !p.isHeard() {
		return nil
	}
	return p.Status
}
