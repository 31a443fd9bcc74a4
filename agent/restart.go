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

	msgUpdateFirst = "some nodes run an older version, which does not support this command: update them first"
)

// restartState is this node's part in rolling restarts.
type restartState struct {
	// started is raft's applied index when Postgres was last started. A turn is done once this has reached the index
	// of the entry that gave it, whatever the reason for the start was.
	started  uint64
	stepAt   time.Duration         // when this node learnt of the restart's last step
	config   *cluster.ConfigStatus // the shell's last report, with the settings that wait for a restart; nil: none
	requests []*restartRequest
}

// recordStart records a start of Postgres. The settings that waited for it may be in force now, so the last report is
// marked as out of date. It is copied for that, because statuses that were sent still point to it.
func (s *restartState) recordStart(applied uint64) {
	s.started = applied
	if s.config != nil {
		stale := *s.config
		stale.Unsent = true
		s.config = &stale
	}
}

// restartRequest is an operator's request that waits for the beginning of a rolling restart, and then for its end.
type restartRequest struct {
	pendingRequest
	command cluster.Command // that begins the restart; empty if the request found one in progress
	index   uint64          // of the entry that began the restart; zero: there is none yet
}

// handleRestart begins or cancels a rolling restart. If the same one is in progress, the operator waits for that.
func (m *Machine) handleRestart(from cluster.Incarnation, r cluster.Request) {
	var only cluster.Incarnation // the one node to restart; zero: all
	if mb := m.st.MemberNamed(r.Target); mb != nil {
		only = mb.Inc
	}
	if why := m.whyNotRestart(r, only); why != "" {
		m.refuse(from, r, why)
		return
	}
	request := &restartRequest{Request: r, from: from, began: m.now}
	if m.st.Restarting() {
		request.index = m.st.Restart.Index
	} else {
		request.command = m.st.NextRestartStep(cluster.RestartStep{Begin: true, Node: only})
	}
	m.restart.requests = append(m.restart.requests, request)
}

// whyNotRestart returns why a request is refused, or "".
func (m *Machine) whyNotRestart(r cluster.Request, only cluster.Incarnation) string {
	mb := m.st.MemberNamed(r.Target)
	switch {
	case m.st.Level < cluster.LevelConfig:
		return msgUpdateFirst
	case r.Cancel && !m.st.Restarting():
		return "no rolling restart is in progress"
	case r.Target != "" && (mb == nil || mb.Witness):
		return string(r.Target) + " is not a member of this cluster that runs Postgres"
	case m.st.Restarting() && (r.Cancel || m.st.Restart.Only == only):
		return "" // it concerns the one in progress
	case m.st.Restarting():
		return "another restart is in progress: pgquorum restart --cancel ends it"
	case only != 0 && only != m.opt.Self && !m.present(m.peers.get(only)):
		return string(r.Target) + " is not reachable"
	case !m.serves() && !m.otherServes():
		return msgNoPrimary
	}
	return m.leaderView().RestartBlocker(only)
}

// restartRequestStep proposes the requests for a rolling restart, and answers them when it has ended.
func (m *Machine) restartRequestStep() {
	m.restart.requests = slices.DeleteFunc(m.restart.requests, func(r *restartRequest) bool {
		answer := m.advanceRestartRequest(r)
		if answer != nil {
			m.answer(r.from, r.ID, *answer)
		}
		return answer != nil
	})
}

// advanceRestartRequest proposes what a request still needs. It returns the answer, or nil if there is none yet.
func (m *Machine) advanceRestartRequest(r *restartRequest) *cluster.Response {
	last := m.st.Restart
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
			return m.endedRestartAnswer(r)
		case !r.Cancel:
			return nil // it may take any time
		}
	}
	switch {
	case m.now > r.began+requestTimeout:
		return new(unknown(msgUnconfirmed))
	case r.Cancel:
		cancel := cluster.RestartStep{Failure: "an operator cancelled the restart"}
		m.propose("cancel restart", m.st.NextRestartStep(cancel))
	default:
		m.propose("begin restart", r.command)
	}
	return nil
}

// endedRestartAnswer is the answer once the restart has ended. The last node's status may reach this one only after
// that, so it is nil for a moment if a node seems to have been left out.
func (m *Machine) endedRestartAnswer(r *restartRequest) *cluster.Response {
	text, all := m.restartSummary()
	if !all && m.now < m.restart.stepAt+cluster.StatusFresh {
		return nil
	}
	return new(doneIf(all || r.Cancel, text))
}

// restartSummary describes a rolling restart that has ended, and reports whether it has left out no node.
func (m *Machine) restartSummary() (text string, all bool) {
	r := m.st.Restart
	concerns := func(mb *cluster.Member) bool { return !mb.Witness && (r.Only == 0 || r.Only == mb.Inc) }
	var restarted, left []string
	for _, q := range m.leaderView().Peers { // these include this node
		mb := m.st.Member(q.Inc)
		hasRestarted := q.Linked && q.Status != nil && q.Status.Started >= r.Index
		if mb != nil && concerns(mb) && hasRestarted {
			restarted = append(restarted, string(mb.Name))
		}
	}
	for _, mb := range m.st.Members {
		if concerns(&mb) && !slices.Contains(restarted, string(mb.Name)) {
			left = append(left, string(mb.Name))
		}
	}
	slices.Sort(restarted)
	slices.Sort(left)
	text = "Postgres was restarted on " + cmp.Or(strings.Join(restarted, ", "), "no node") + "; " +
		string(m.st.NameOf(m.st.Primary())) + " is the primary"
	if len(left) > 0 {
		text += ". Not restarted, because it is down or does not stream: " + strings.Join(left, ", ")
	}
	return text, len(left) == 0
}

// restartDue reports whether it is this node's turn to restart Postgres.
func (m *Machine) restartDue() bool {
	turn := m.st.RestartTurn()
	return turn.Node == m.opt.Self && m.restart.started < turn.Index
}

// restartPrimaryStep takes the primary's turn: it switches over, or restarts in place if a switchover would not do
// (PROTOCOL 22.3).
func (m *Machine) restartPrimaryStep() {
	if !m.restartDue() || !m.serves() {
		return
	}
	isChanging := m.stop.begun || m.handover.ends(m.epoch()) || m.upgrade.attempt.phase != upgradeNone
	if isChanging || m.tasks.foreground != nil {
		return
	}
	target, _ := m.chooseTarget("")
	order := handoverOrder{kind: handoverForRestart, target: target}
	switch {
	case m.mustRestartInPlace(target):
		order = handoverOrder{kind: handoverInPlace, target: m.opt.Self}
	case target == 0: // our poll of Postgres may not show the last standby yet
		return
	}
	if m.tryRepeat("restart", restartRetry) {
		m.handover.begin(m, order)
	}
}

// mustRestartInPlace reports whether the primary keeps its role through its restart. target is the standby that would
// take over, or zero.
func (m *Machine) mustRestartInPlace(target cluster.Incarnation) bool {
	// A standby cannot run with a lower limit, such as max_connections, than its primary. So only a primary can begin
	// to lower one (PROTOCOL 12.3).
	lowersLimit := m.restart.config != nil && m.restart.config.Lowers
	// A switchover would lose the logical slots of which the target has no usable copy, and those that exist only on the
	// primary (Ending). The target may not even have heard of one that has just become a failover slot.
	targetLacksSlots := target != 0 && !m.slots.surviveOn(m.peers.get(target).status)
	losesSlots := len(m.Status().Ending) > 0 || targetLacksSlots
	if lowersLimit || losesSlots {
		return true
	}
	operatorWantsNoChange := m.st.Paused || m.st.Restart.Only != 0
	findsNoTarget := !m.standbyMayTakeOver() || m.now > m.restart.stepAt+restartTargetWait
	return operatorWantsNoChange || findsNoTarget
}

// standbyMayTakeOver reports whether another member of the durability set is present and eligible.
func (m *Machine) standbyMayTakeOver() bool {
	return slices.ContainsFunc(m.peers, func(p *peer) bool {
		return m.present(p) && m.st.InSets(p.inc) && p.status.Eligible
	})
}
