// SPDX-License-Identifier: Apache-2.0

package cluster

// When all nodes are restarted together, as in a reboot of their host, they neither stop nor start at the same instant.
// For a while the others miss the primary, although nothing has failed. An election would have it start as a standby,
// which empties its unlogged tables. So the raft leader opens none by itself at either end of such a restart (PROTOCOL
// 10.3.b, 10.4).

// ReturnWait is how long voters that have just started wait for the primary. It must not exceed StuckDeadline: the
// standbys would count as starved, and a primary that returned late would be replaced all the same.
const ReturnWait = StuckDeadline

// majorityStops reports whether a majority of voters have announced their stop, so that no new primary could serve.
func (v *LeaderView) majorityStops() bool {
	return v.majorityReports(func(s *Status) bool { return s.Leaving })
}

// awaitsReturn reports whether a majority of voters have started a moment ago, and the primary has yet to ask them for
// its lease.
func (v *LeaderView) awaitsReturn() bool {
	if status := v.primaryStatus(); status != nil && status.Promise > v.epoch() {
		return false // it gave its epoch up before it stopped
	}
	mayStillReturn := v.State.Phase == PhasePromoted && v.EpochAge < ReturnWait+v.Doubt
	return mayStillReturn && v.majorityReports(func(s *Status) bool { return s.NoGrantYet })
}

// majorityReports reports whether the last statuses of a majority of voters satisfy a condition.
func (v *LeaderView) majorityReports(condition func(*Status) bool) bool {
	var who []Incarnation
	for i := range v.Peers {
		if q := &v.Peers[i]; q.Status != nil && condition(q.Status) {
			who = append(who, q.Inc)
		}
	}
	return len(who) > 0 && v.State.HasMajority(who)
}

// suspectsPrimary reports whether an election is due that neither the primary nor an operator has asked for.
func (v *LeaderView) suspectsPrimary() bool { return !v.primaryResigned() && v.electionReason() != "" }
