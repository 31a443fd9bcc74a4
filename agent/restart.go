// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	// restartTargetWait is how long the primary of a rolling restart tries to switch over before it restarts in place.
	restartTargetWait = 20 * time.Second
	restartRetry      = time.Second
	msgUpdateFirst    = "some nodes run an older version, which does not support this command: update them first"
)

// restartState is this node's part in rolling restarts (PROTOCOL 22).
type restartState struct {
	started  uint64        // the applied index when Postgres was last started
	stepAt   time.Duration // when this node learnt of the last step
	config   *cluster.ConfigStatus
	requests []*restartRequest
}

// recordStart records a start of Postgres. What waited for it is out of date until the shell reports again.
func (s *restartState) recordStart(applied uint64) {
	s.started = applied
	if s.config != nil {
		stale := *s.config
		stale.Unsent, s.config = true, &stale
	}
}

// restartRequest is an operator's request that waits for the beginning of a rolling restart, and then for its end.
type restartRequest struct {
	pendingRequest
	command cluster.Command
	index   uint64 // of the restart; zero: it has not begun
}

// handleRestart begins or cancels a rolling restart. If one is in progress, the operator waits for that.
func (m *Machine) handleRestart(from cluster.Incarnation, r cluster.Request) {
	var only cluster.Incarnation
	mb := m.st.MemberNamed(r.Target)
	if mb != nil {
		only = mb.Inc
	}
	o := &restartRequest{pendingRequest: pendingRequest{Request: r, from: from, began: m.now}}
	why := ""
	switch {
	case m.st.Level < cluster.LevelConfig:
		why = msgUpdateFirst
	case r.Cancel && !m.st.Restarting():
		why = "no rolling restart is in progress"
	case r.Target != "" && (mb == nil || mb.Witness):
		why = string(r.Target) + " is not a member of this cluster that runs Postgres"
	case m.st.Restarting() && (r.Cancel || m.st.Restart.Only == only):
		o.index = m.st.Restart.Index
	case m.st.Restarting():
		why = "another restart is in progress: pgquorum restart --cancel ends it"
	case only != 0 && only != m.opt.Self && !m.present(m.peers.get(only)):
		why = string(r.Target) + " is not reachable"
	case !m.serves() && !m.otherServes():
		why = msgNoPrimary
	default:
		why, o.command = m.leaderView().RestartBlocker(only), m.st.NextRestartStep(cluster.RestartStep{Begin: true, Node: only})
	}
	if why != "" {
		m.refuse(from, r, why)
		return
	}
	m.restart.requests = append(m.restart.requests, o)
}

// restartRequestStep proposes the requests for a rolling restart, and answers them when it has ended.
func (m *Machine) restartRequestStep() {
	m.restart.requests = slices.DeleteFunc(m.restart.requests, func(o *restartRequest) bool {
		r := m.st.Restart
		if o.index == 0 && r != nil && r.Step != o.command.Restart.After {
			o.index = r.Index
		}
		var answer cluster.Response
		switch {
		case o.index != 0 && o.index != r.Index:
			answer = unknown("it has ended, and another one has begun: see pgquorum status")
		case o.index != 0 && r.Failure != "":
			answer = doneIf(o.Cancel, r.Failure)
		case o.index != 0 && r.Ended:
			// The last node's status may reach this one after the end.
			if text, all := m.restartSummary(); all || m.now >= m.restart.stepAt+cluster.StatusFresh {
				answer = doneIf(all || o.Cancel, text)
			}
		case o.index != 0 && !o.Cancel:
		case m.now > o.began+requestTimeout:
			answer = unknown(msgUnconfirmed)
		case o.Cancel:
			m.propose("cancel restart", m.st.NextRestartStep(cluster.RestartStep{Failure: "an operator cancelled the restart"}))
		default:
			m.propose("begin restart", o.command)
		}
		if answer.Outcome != "" {
			m.answer(o.from, o.ID, answer)
		}
		return answer.Outcome != ""
	})
}

// restartSummary describes a rolling restart that has ended, and reports whether it has left out no node.
func (m *Machine) restartSummary() (text string, all bool) {
	var done, left []string
	r := m.st.Restart
	for _, q := range m.leaderView().Peers {
		mb := m.st.Member(q.Inc)
		if mb != nil && !mb.Witness && (r.Only == 0 || r.Only == q.Inc) && q.Linked && q.Status != nil && q.Status.Started >= r.Index {
			done = append(done, string(mb.Name))
		}
	}
	for _, mb := range m.st.Members {
		if !mb.Witness && (r.Only == 0 || r.Only == mb.Inc) && !slices.Contains(done, string(mb.Name)) {
			left = append(left, string(mb.Name))
		}
	}
	slices.Sort(done)
	slices.Sort(left)
	text = "Postgres was restarted on " + cmp.Or(strings.Join(done, ", "), "no node") + "; " + string(m.st.NameOf(m.st.Primary())) + " is the primary"
	if len(left) > 0 {
		text += ". Not restarted, because it is down or does not stream: " + strings.Join(left, ", ")
	}
	return text, len(left) == 0
}

// restartDue reports whether it is this node's turn to restart Postgres.
func (m *Machine) restartDue() bool {
	t := m.st.RestartTurn()
	return t.Node == m.opt.Self && m.restart.started < t.Index
}

// restartPrimaryStep takes the primary's turn: it switches over, or restarts in place if a switchover would not do
// (PROTOCOL 22.3).
func (m *Machine) restartPrimaryStep() {
	if !m.restartDue() || !m.serves() || m.stop.begun || m.handover.ends(m.epoch()) ||
		m.upgrade.attempt.phase != upgradeNone || m.tasks.foreground != nil {
		return
	}
	kind := handoverForRestart
	target, _ := m.chooseTarget("")
	lowers := m.restart.config != nil && m.restart.config.Lowers
	losesSlots := len(m.Status().Ending) > 0 || (target != 0 && len(m.peers.get(target).status.Unready) > 0)
	switch {
	case lowers, losesSlots, m.st.Paused, m.st.Restart.Only != 0, !m.standbyMayTakeOver(), m.now > m.restart.stepAt+restartTargetWait:
		kind, target = handoverInPlace, m.opt.Self
	case target == 0: // our poll of Postgres may not show the last standby yet
		return
	}
	if m.due("restart", restartRetry) {
		m.handover.begin(m, handoverOrder{kind: kind, target: target})
	}
}

// standbyMayTakeOver reports whether another member of the durability set is present and eligible.
func (m *Machine) standbyMayTakeOver() bool {
	return slices.ContainsFunc(m.peers, func(p *peer) bool { return m.present(p) && m.st.InSets(p.inc) && p.status.Eligible })
}
