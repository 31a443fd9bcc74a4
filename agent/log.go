// SPDX-License-Identifier: Apache-2.0

package agent

// A Machine logs by emitting Log actions, at three levels. Warnings are for faults. Info is a short account for the
// operator, in sentences, which package statuslog mostly derives from how the node's role changes. Debug has each
// decision and each change of the replicated state.

import (
	"log/slog"

	"github.com/pgquorum/pgquorum/agent/statuslog"
	"github.com/pgquorum/pgquorum/cluster"
)

// log writes a warning, or a debug line.
func (m *Machine) log(warn bool, msg string, rule cluster.RuleID, reason string) {
	m.emit(Log{Level: logLevel(warn), Msg: msg, Rule: rule, Reason: reason, Epoch: m.epoch()})
}

// logDecision is log for a new decision of a rule table, which the metrics count too. who is the message.
func (m *Machine) logDecision(warn bool, who string, rule cluster.RuleID, reason string) {
	m.emit(Log{Level: logLevel(warn), Msg: who, Rule: rule, Reason: reason, Epoch: m.epoch(), Decision: true})
}

func logLevel(warn bool) slog.Level {
	if warn {
		return slog.LevelWarn
	}
	return slog.LevelDebug
}

// logInfo writes messages for the operator, at level info.
func (m *Machine) logInfo(sentences ...string) {
	for _, s := range sentences {
		m.emit(Log{Level: slog.LevelInfo, Msg: s, Rule: m.decision.rule, Epoch: m.epoch()})
	}
}

// logStatusChanges logs what has changed since the last step.
func (m *Machine) logStatusChanges() {
	m.logInfo(m.statusLog.Update(statuslog.Snapshot{
		Now:     m.now,
		Self:    m.opt.Self,
		State:   m.st,
		Current: m.registered(),
		Serves:  m.isPrimary() && m.node.serving,
		Follows: m.following() && m.pg.Streaming && !m.electing(),
		Waits:   m.waitsFor(),
	})...)
}

// waitsFor words what this node waits for, or returns "". The lack of a majority comes first, as the cause of the rest.
func (m *Machine) waitsFor() string {
	mayLackMajority := m.raftLeader == 0 || (m.isPrimary() && !m.node.serving)
	if mayLackMajority {
		if advice := m.View().QuorumAdvice(); advice != "" {
			return advice
		}
	}
	switch {
	case m.tasks.foreground != nil || !m.registered(): // the node is running a task, or has only just started
		return ""
	case m.isRaftLeader() && m.electing(): // the raft leader knows what the election waits for
		return m.leader.why
	}
	return m.decision.Why
}

// logEvents logs the effects of a raft entry. A rejection is not a warning: slow proposals are repeated, and the
// duplicate is rejected.
func (m *Machine) logEvents(events []cluster.Event) {
	for _, e := range events {
		if !e.RepeatsRegister() {
			m.log(false, "state changed", e.Rule, e.Kind+": "+e.Detail)
		}
	}
}
