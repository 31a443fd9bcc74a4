// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"log/slog"

	"github.com/pgquorum/pgquorum/agent/internal/statuslog"
	"github.com/pgquorum/pgquorum/cluster"
)

// log writes a warning, or a debug line.
func (m *Machine) log(warn bool, msg string, rule cluster.RuleID, reason string) {
	m.emit(Log{Level: logLevel(warn), Msg: msg, Rule: rule, Reason: reason, Epoch: m.epoch()})
}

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
	waits := m.decision.Why
	if m.isRaftLeader() && m.electing() {
		waits = m.leader.why // the raft leader knows what the election waits for
	}
	if m.tasks.foreground != nil || !m.registered() {
		waits = "" // the node is running a task, or has only just started
	}
	if m.raftLeader == 0 || (m.isPrimary() && !m.node.serving) {
		waits = cmp.Or(m.View().QuorumAdvice(), waits)
	}
	m.logInfo(m.statusLog.Update(statuslog.Snapshot{
		Now: m.now, Self: m.opt.Self, State: m.st, Current: m.registered(),
		Serves: m.isPrimary() && m.node.serving, Follows: m.following() && m.pg.Streaming && !m.electing(), Waits: waits,
	})...)
}

// logEvents logs the effects of a raft entry. A rejection is not a warning: slow proposals are repeated, and the
// duplicate is rejected.
func (m *Machine) logEvents(events []cluster.Event) {
	for _, e := range events {
		if e.Kind != "register" || e.Detail != "known boot" {
			m.log(false, "state changed", e.Rule, e.Kind+": "+e.Detail)
		}
	}
}
