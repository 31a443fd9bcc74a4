// SPDX-License-Identifier: Apache-2.0

package agent

// `pgquorum pause` turns automatic failover off, and `pgquorum resume` on again. Either is one entry in raft's log,
// which any node may propose. Unlike most entries, it does not name the state that it follows, so a duplicate does
// harm:
//
//  1. A pause is proposed twice, and the first copy is committed.
//  2. The operator gets the answer, does the work, and resumes.
//  3. The second copy arrives, and pauses the cluster again.
//
// So a request is proposed only once to each raft leader, and not repeated like other proposals.

import (
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// pauseJob turns automatic failover off and on.
type pauseJob struct {
	*core
	host effects

	requests []*pendingRequest // they wait for raft
}

func (j *pauseJob) handle(from cluster.Incarnation, r cluster.Request) {
	j.requests = append(j.requests, &pendingRequest{Request: r, from: from, began: j.now})
}

// step proposes pending pause and resume requests, and answers them once they are in the replicated state.
func (j *pauseJob) step() {
	j.requests = slices.DeleteFunc(j.requests, j.advanceRequest)
}

func (j *pauseJob) advanceRequest(r *pendingRequest) (answered bool) {
	pause := r.Op == cluster.OpPause
	hasLeader := j.raftLeader != 0 // a node without one may be cut off, and not know of the last request
	switch {
	case hasLeader && j.st.Paused == pause:
		msg := "automatic failover is on"
		if pause {
			msg = "automatic failover is off until pgquorum resume"
		}
		j.host.answer(r.from, r.ID, done(msg))
		return true
	case j.now > r.began+requestTimeout:
		j.host.answer(r.from, r.ID, unknown(msgUnconfirmed))
		return true
	case hasLeader && r.term != j.term:
		r.term = j.term
		j.host.emit(Propose{Command: cluster.Command{Pause: &cluster.Pause{Paused: pause}}})
	}
	return false
}
