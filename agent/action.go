// SPDX-License-Identifier: Apache-2.0

package agent

// Actions are all that a Machine can do to the world. Step returns them, and the shell carries them out in that order:
// the Loop in the real process, or the simulator. An action has no return value. If its outcome matters, an event
// brings it later.

import (
	"log/slog"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Action is something that the shell has to do.
type Action interface{ action() }

// The actions.
type (
	// Send sends an envelope to a peer. The shell fills in the sender.
	Send struct {
		To    cluster.Incarnation
		Env   cluster.Envelope
		Later bool // it may wait a tick, to leave together with other messages
	}
	// Propose proposes a command to raft. It may get lost: only an Applied shows that it has not.
	Propose struct{ Command cluster.Command }
	// ProposeConf proposes a membership change.
	ProposeConf struct{ Change cluster.MemberChange }
	// Transfer transfers the raft leadership.
	Transfer struct{ To cluster.Incarnation }
	// ForgetLeader tells raft that its leader is dead, or that it has none. Campaign: this node also stands for raft's election at once.
	ForgetLeader struct{ Campaign bool }
	// SavePromise makes a promise durable. PromiseSaved follows, or the end of PID 1 if it fails (PROTOCOL 4.9).
	SavePromise struct{ Epoch cluster.Epoch }
	// Run starts a task. Done follows.
	Run struct{ Task Task }
	// Cancel ends a task early. Its Done still follows.
	Cancel struct{ ID uint64 }
	// Deadline is when the watchdog suspends Postgres. If it has passed, the shell does so at once. Only a deadline in
	// the future continues Postgres. Zero disarms the watchdog, which kills what is still suspended.
	Deadline struct{ At time.Duration }
	// Answer answers an operator's request that was made on this node.
	Answer struct{ Response cluster.Response }
	// Recover ends PID 1. Its next start begins a new cluster with this state.
	Recover struct {
		State    *cluster.State
		Response cluster.Response // once the state is on disk
	}
	// Exit ends PID 1 on purpose, after it has said goodbye to the peers.
	Exit struct{ Code int }
	// Log writes a line to the log.
	Log struct {
		Level  slog.Level
		Msg    string
		Rule   cluster.RuleID // the row of a rule table that led to it; may be empty
		Reason string         // details; may be empty
		Epoch  cluster.Epoch

		Decision bool // one of the rule tables has made a new decision
	}
)

func (Send) action()         {}
func (Propose) action()      {}
func (ProposeConf) action()  {}
func (Transfer) action()     {}
func (ForgetLeader) action() {}
func (SavePromise) action()  {}
func (Run) action()          {}
func (Cancel) action()       {}
func (Deadline) action()     {}
func (Answer) action()       {}
func (Recover) action()      {}
func (Exit) action()         {}
func (Log) action()          {}
