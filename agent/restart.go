// SPDX-License-Identifier: Apache-2.0

package agent

// A rolling restart restarts Postgres on one node after the other, so that settings which need a restart cost clients
// only one switchover (PROTOCOL 22). It is kept in the replicated state, and so survives the loss of any node. Three
// roles take part:
//
//   - The node on which the operator waits proposes the beginning, and answers at the end.
//   - The raft leader gives each node its turn, the primary last (cluster/restart.go).
//   - A standby whose turn it is stops and starts by the node table. The primary switches over, or restarts in place.

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	restartTargetWait = 20 * time.Second // how long the primary tries to switch over, before it restarts in place
	restartRetry      = time.Second      // between those attempts
)

type restartHost interface {
	effects
	serves() bool
	Status() cluster.Status
	leaderView() *cluster.LeaderView
	changeUnderWay(ignored change) change
	chooseTarget(name cluster.NodeName) (cluster.Incarnation, string)
	slotsSurviveOn(standby *cluster.Status) bool
	lossesWithAnySuccessor(kind handoverKind) losses
	beginHandover(o handoverOrder)
}

// restartJob is this node's part in rolling restarts.
type restartJob struct {
	*core
	host restartHost

	// started is raft's applied index when Postgres was last started. A turn is done once this has reached the index
	// of the entry that gave it, whatever the reason for the start was.
	started  uint64
	stepAt   time.Duration         // when this node learnt of the restart's last step
	config   *cluster.ConfigStatus // the shell's last report, with the settings that wait for a restart; nil: none
	requests []*restartRequest
}

// recordStart records a start of Postgres. The settings that waited for it may be in force now, so the last report is
// marked as out of date. It is copied for that, because statuses that were sent still point to it.
func (j *restartJob) recordStart() {
	j.started = j.applied
	if j.config != nil {
		stale := *j.config
		stale.Unsent = true
		j.config = &stale
	}
}

// onNewState notes the time if the replicated state shows a step of a restart that old, which may be nil, did not.
func (j *restartJob) onNewState(old *cluster.State) {
	if j.st.Restart == nil {
		return
	}
	if old == nil || old.Restart == nil || old.Restart.Step != j.st.Restart.Step {
		j.stepAt = j.now
	}
}

// restartRequest is an operator's request that waits for the beginning of a rolling restart, and then for its end.
type restartRequest struct {
	pendingRequest
	command cluster.Command // that begins the restart; empty if the request found one in progress
	index   uint64          // of the entry that began the restart; zero: there is none yet
}

// handle begins or cancels a rolling restart. If the same one is in progress, the operator waits for that.
func (j *restartJob) handle(from cluster.Incarnation, r cluster.Request) {
	var only cluster.Incarnation // the one node to restart; zero: all
	if mb := j.st.MemberNamed(r.Target); mb != nil {
		only = mb.Inc
	}
	if why := j.whyNot(r, only); why != "" {
		j.host.refuse(from, r, why)
		return
	}
	request := &restartRequest{Request: r, from: from, began: j.now}
	if j.st.Restarting() {
		request.index = j.st.Restart.Index
	} else {
		request.command = j.st.NextRestartStep(cluster.RestartStep{Begin: true, Node: only})
	}
	j.requests = append(j.requests, request)
}

// whyNot returns why a request is refused, or "".
func (j *restartJob) whyNot(r cluster.Request, only cluster.Incarnation) string {
	mb := j.st.MemberNamed(r.Target)
	switch {
	case r.Cancel && !j.st.Restarting():
		return "no rolling restart is in progress"
	case r.Target != "" && (mb == nil || mb.Witness):
		return string(r.Target) + " is not a member of this cluster that runs Postgres"
	case j.st.Restarting() && (r.Cancel || j.st.Restart.Only == only):
		return "" // it concerns the one in progress
	case j.st.Restarting():
		return "another restart is in progress: pgquorum restart --cancel ends it"
	case only != 0 && only != j.opt.Self && !j.present(j.peers.get(only)):
		return string(r.Target) + " is not reachable"
	case !j.host.serves() && !j.otherServes():
		return msgNoPrimary
	}
	return j.host.leaderView().RestartBlocker(only)
}

// requestStep proposes the requests for a rolling restart, and answers them when it has ended.
func (j *restartJob) requestStep() {
	j.requests = slices.DeleteFunc(j.requests, func(r *restartRequest) bool {
		answer := j.advanceRequest(r)
		if answer != nil {
			j.host.answer(r.from, r.ID, *answer)
		}
		return answer != nil
	})
}

// advanceRequest proposes what a request still needs. It returns the answer, or nil if there is none yet.
func (j *restartJob) advanceRequest(r *restartRequest) *cluster.Response {
	last := j.st.Restart
	// Any step after the one that the command names shows that a restart has begun, by this request or another.
	if r.index == 0 && last != nil && last.Step != r.command.Restart.After {
		r.index = last.Index
	}
	if r.index != 0 {
		switch {
		case r.index != last.Index:
			return new(unknown("it has ended, and another one has begun: see pgquorum status"))
		case last.Failure != "":
			return new(doneIf(r.Cancel, last.Failure)) // a cancellation is recorded as a failure
		case last.Ended:
			return j.endedAnswer(r)
		case !r.Cancel:
			return nil // it may take any time
		}
	}
	switch {
	case j.now > r.began+requestTimeout:
		return new(unknown(msgUnconfirmed))
	case r.Cancel:
		cancel := cluster.RestartStep{Failure: "an operator cancelled the restart"}
		j.host.propose("cancel restart", j.st.NextRestartStep(cancel))
	default:
		j.host.propose("begin restart", r.command)
	}
	return nil
}

// endedAnswer is the answer once the restart has ended. The last node's status may reach this one only after
// that, so it is nil for a moment if a node seems to have been left out.
func (j *restartJob) endedAnswer(r *restartRequest) *cluster.Response {
	text, all := j.summary()
	if !all && j.now < j.stepAt+cluster.StatusFresh {
		return nil
	}
	return new(doneIf(all || r.Cancel, text))
}

// summary describes a rolling restart that has ended, and reports whether it has left out no node.
func (j *restartJob) summary() (text string, all bool) {
	r := j.st.Restart
	concerns := func(mb *cluster.Member) bool { return !mb.Witness && (r.Only == 0 || r.Only == mb.Inc) }
	var restarted, left []string
	for _, q := range j.host.leaderView().Peers { // these include this node
		mb := j.st.Member(q.Inc)
		hasRestarted := q.Linked && q.Status != nil && q.Status.Started >= r.Index
		if mb != nil && concerns(mb) && hasRestarted {
			restarted = append(restarted, string(mb.Name))
		}
	}
	for _, mb := range j.st.Members {
		if concerns(&mb) && !slices.Contains(restarted, string(mb.Name)) {
			left = append(left, string(mb.Name))
		}
	}
	slices.Sort(restarted)
	slices.Sort(left)
	text = "Postgres was restarted on " + cmp.Or(strings.Join(restarted, ", "), "no node") + "; " +
		string(j.st.NameOf(j.st.Primary())) + " is the primary"
	if len(left) > 0 {
		text += ". Not restarted, because it is down or does not stream: " + strings.Join(left, ", ")
	}
	return text, len(left) == 0
}

// isDue reports whether it is this node's turn to restart Postgres.
func (j *restartJob) isDue() bool {
	turn := j.st.RestartTurn()
	return turn.Node == j.opt.Self && j.started < turn.Index
}

// primaryStep takes the primary's turn: it switches over, or restarts in place if a switchover would not do
// (PROTOCOL 22.3).
func (j *restartJob) primaryStep() {
	if !j.isDue() || !j.host.serves() {
		return
	}
	if j.host.changeUnderWay(ignoredByRestart) != noChange || j.tasks.foreground != nil {
		return
	}
	target, _ := j.host.chooseTarget("")
	order := handoverOrder{kind: handoverForRestart, target: target}
	switch {
	case j.mustRestartInPlace(target):
		order = handoverOrder{kind: handoverInPlace, target: j.opt.Self}
	case target == 0: // our poll of Postgres may not show the last standby yet
		return
	}
	if j.host.tryRepeat("restart", restartRetry) {
		j.host.beginHandover(order)
	}
}

// mustRestartInPlace reports whether the primary keeps its role through its restart. target is the standby that would
// take over, or zero.
func (j *restartJob) mustRestartInPlace(target cluster.Incarnation) bool {
	// A standby cannot run with a lower limit, such as max_connections, than its primary. So only a primary can begin
	// to lower one (PROTOCOL 12.3).
	lowersLimit := j.config != nil && j.config.Lowers
	// A switchover would lose the logical slots of which the target has no usable copy, and those that exist only on the
	// primary (Ending). The target may not even have heard of one that has just become a failover slot.
	targetLacksSlots := target != 0 && !j.host.slotsSurviveOn(j.peers.get(target).status)
	losesSlots := len(j.host.Status().Ending) > 0 || targetLacksSlots
	losesUnlogged := j.host.lossesWithAnySuccessor(handoverForRestart).include(lossOfUnlogged)
	if lowersLimit || losesSlots || losesUnlogged {
		return true
	}
	operatorWantsNoChange := j.st.Paused || j.st.Restart.Only != 0
	findsNoTarget := !j.standbyMayTakeOver() || j.now > j.stepAt+restartTargetWait
	return operatorWantsNoChange || findsNoTarget
}

// standbyMayTakeOver reports whether another member of the durability set is present and eligible.
func (j *restartJob) standbyMayTakeOver() bool {
	return slices.ContainsFunc(j.peers, func(p *peer) bool {
		return j.present(p) && j.st.InSets(p.inc) && p.status.Eligible
	})
}
