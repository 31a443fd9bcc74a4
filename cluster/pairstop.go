// SPDX-License-Identifier: Apache-2.0

package cluster

import "time"

// A standby that announces its stop leaves no doubt that it goes. So the raft leader degrades a pair (degrade.go) while
// that standby still streams (PROTOCOL 3.4.a). A primary that stops switches over first, and is then such a standby.
//
// If the whole cluster stops, the pair has to stay one, so that either node can be elected afterwards.

// StopSkew is how far apart the signals may be that stop all nodes together.
const StopSkew = time.Second

// StandbyStoppingAlone returns the standby of a pair if it has announced its stop, one copy is allowed, and the cluster
// goes on without it. Otherwise it returns zero. The standby may have exited already.
func (v *LeaderView) StandbyStoppingAlone() Incarnation {
	s := v.State
	if v.electing() {
		return 0
	}
	standby := v.peer(s.DegradableStandby(v.Degrade))
	if standby == nil || standby.Status == nil || !standby.Status.Leaving {
		return 0
	}
	var staying []Incarnation
	primaryStays := false
	for i := range v.Peers {
		if q := &v.Peers[i]; q.outlasts(standby) {
			staying = append(staying, q.Inc)
			primaryStays = primaryStays || q.Inc == s.Primary()
		}
	}
	if !primaryStays || !s.HasMajority(staying) {
		return 0
	}
	return standby.Inc
}

// outlasts reports whether a node has run since the last status of one that stops, and has not been told to stop. A node
// that came back later may have been stopped together with it.
func (p *PeerView) outlasts(stopping *PeerView) bool {
	return p.stays() && p.LinkAge >= stopping.StatusAge
}

// mayDropStoppingStandby reports whether the standby of a pair leaves the durability set now.
func (v *LeaderView) mayDropStoppingStandby() bool {
	standby := v.StandbyStoppingAlone()
	if standby == 0 || v.StopsAloneFor < StopSkew {
		return false
	}
	primary := v.primaryStatus()
	// It is the checkpointer that tells commits to wait no more, and it does not while it writes the checkpoint after a
	// promotion. The change would end the stream that releases them meanwhile.
	wouldDelayCommits := !primary.Checkpoint && v.streams(standby)
	return primary.couldGoOnAlone() && !wouldDelayCommits
}
