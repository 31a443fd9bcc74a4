// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// A rolling restart restarts Postgres on one node at a time, the primary last, so that new settings take effect.
//
// Whose turn it is stands in the replicated state, so the restart goes on under another raft leader. Raft indexes serve
// as its clock: each node reports the index that it had applied when it last started Postgres. A node has had its turn
// when that is no lower than the index of the entry that gave it the turn.
//
// "Limits" are max_connections and the like. A standby needs them at least as high as the primary's, so it can lower one
// only after it has replayed the primary's restart, in a second turn (PROTOCOL 22.3).

// RollingRestart is the last rolling restart of Postgres (PROTOCOL 22).
type RollingRestart struct {
	Index   uint64        `json:"index"`           // of the entry that began it
	Step    uint64        `json:"step"`            // of the last entry that changed it
	Only    Incarnation   `json:"only,omitempty"`  // the one node to restart; zero: all
	Turns   []RestartTurn `json:"turns,omitempty"` // the last one is current
	Ended   bool          `json:"ended,omitempty"`
	Failure string        `json:"failure,omitempty"` // why it ended early
}

// RestartTurn tells a node to restart its Postgres, unless that has started since the entry at Index.
type RestartTurn struct {
	Node  Incarnation `json:"node"`
	Index uint64      `json:"index"`
}

// RestartStep begins, continues or ends a rolling restart. It is rejected unless After is the Step of the last one.
type RestartStep struct {
	After   uint64      `json:"after"`
	Begin   bool        `json:"begin,omitempty"`
	Node    Incarnation `json:"node,omitempty"` // whose turn it is; with Begin: the only one. Zero without Begin: the end
	Failure string      `json:"failure,omitempty"`
	Rule    RuleID      `json:"rule,omitempty"` // empty for an operator's step
}

// Bounds of a rolling restart.
const (
	RestartPatience = 30 * time.Second // how long it waits for a standby without which commits would wait (22.2)
	restartTurnsMax = 3                // for each node: a limit is lowered in two, and a setting may change meanwhile
)

// Restarting reports whether a rolling restart is in progress.
func (s *State) Restarting() bool { return s.Restart != nil && !s.Restart.Ended }

// RestartTurn is the current turn of a rolling restart; zero: there is none.
func (s *State) RestartTurn() RestartTurn {
	if !s.Restarting() || len(s.Restart.Turns) == 0 {
		return RestartTurn{}
	}
	return s.Restart.Turns[len(s.Restart.Turns)-1]
}

// NextRestartStep fills in the guard of a step.
func (s *State) NextRestartStep(c RestartStep) Command {
	if s.Restart != nil {
		c.After = s.Restart.Step
	}
	return Command{Restart: &c}
}

func (s *State) applyRestartStep(index uint64, c RestartStep) (string, error) {
	var r RollingRestart
	if s.Restart != nil {
		r = *s.Restart
	}
	switch {
	case c.After != r.Step:
		return "", fmt.Errorf("it follows entry %d, and the last step was entry %d", c.After, r.Step)
	case c.Begin == s.Restarting():
		return "", fmt.Errorf("a rolling restart is %s", ifElse(c.Begin, "in progress", "not in progress"))
	case c.Node != 0 && s.Member(c.Node) == nil:
		return "", fmt.Errorf("%s is not a member", c.Node)
	}
	var detail string
	switch {
	case c.Begin:
		r = RollingRestart{Index: index, Only: c.Node}
		detail = "a rolling restart begins"
	case c.Node != 0:
		r.Turns = append(slices.Clone(r.Turns), RestartTurn{c.Node, index})
		detail = string(s.NameOf(c.Node)) + " restarts Postgres"
	case c.Failure != "":
		r.Ended, r.Failure = true, c.Failure
		detail = "the rolling restart stops: " + c.Failure
	default:
		r.Ended = true
		detail = "the rolling restart is complete"
	}
	r.Step = index
	s.Restart = &r
	if c.Begin || r.Ended {
		s.appendHistory(DecisionRecord{Index: index, Epoch: s.Epoch().Epoch, What: "restart", Rule: c.Rule, Detail: detail})
	}
	return detail, nil
}

// restartSteps drive a rolling restart. They follow all changes of membership, which restore redundancy.
func restartSteps() []Rule[LeaderView, LeaderOutcome] {
	return []Rule[LeaderView, LeaderOutcome]{
		{
			"M410", "22.4", "a rolling restart stops when Postgres does not start on a node, or would not",
			func(v *LeaderView) bool { return v.State.Restarting() && v.restartFailure() != "" },
			func(v *LeaderView) LeaderOutcome {
				return v.proposeRestartStep(RestartStep{Rule: "M410", Failure: v.restartFailure()}, "the rolling restart stops: "+v.restartFailure())
			},
		},
		{
			RuleRestartWaits, "22.2", "it waits for the last node to be back, for the configuration to arrive, and for enough standbys",
			func(v *LeaderView) bool { return v.State.Restarting() && v.RestartWait() != "" },
			func(v *LeaderView) LeaderOutcome { return wait(RestartWaits + v.RestartWait()) },
		},
		{
			"M430", "22.1", "the next node restarts Postgres: standbys first",
			func(v *LeaderView) bool { return v.State.Restarting() && v.nextToRestart() != 0 },
			func(v *LeaderView) LeaderOutcome {
				return v.proposeRestartStep(RestartStep{Rule: "M430", Node: v.nextToRestart()}, string(v.State.NameOf(v.nextToRestart()))+" restarts Postgres")
			},
		},
		{
			"M440", "22.1", "no node is left",
			func(v *LeaderView) bool { return v.State.Restarting() },
			func(v *LeaderView) LeaderOutcome {
				return v.proposeRestartStep(RestartStep{Rule: "M440"}, "the rolling restart is complete")
			},
		},
	}
}

func (v *LeaderView) proposeRestartStep(c RestartStep, why string) LeaderOutcome {
	return LeaderOutcome{Command: new(v.State.NextRestartStep(c)), Why: why}
}

// restartScope lists the linked data nodes that a rolling restart concerns; only is as in RollingRestart. A node that
// is absent starts with the current configuration when it returns.
func (v *LeaderView) restartScope(only Incarnation) (all []*PeerView) {
	for i := range v.Peers {
		q := &v.Peers[i]
		m := v.State.Member(q.Inc)
		isDataNode := m != nil && !m.Witness && !m.Quarantined
		isPresent := q.Linked && q.Status != nil
		isMeant := only == 0 || only == q.Inc
		if isDataNode && isPresent && isMeant {
			all = append(all, q)
		}
	}
	return all
}

// RestartBlocker returns why a restart of all nodes, or only of one, must not begin or continue, or "".
func (v *LeaderView) RestartBlocker(only Incarnation) string {
	for _, q := range v.restartScope(only) {
		c, name := q.Status.Config, v.State.NameOf(q.Inc)
		if c == nil {
			continue
		}
		switch {
		// Held are settings of the cluster that this node does not use, because Postgres would not start with them.
		case len(c.Held) > 0:
			return fmt.Sprintf("Postgres does not start on %s with the new %s, which was taken back there. See pgquorum status", name, strings.Join(c.Held, ", "))
		case c.Invalid != "":
			return fmt.Sprintf("Postgres would not start on %s with its configuration files. See pgquorum status", name)
		}
	}
	return ""
}

// restartFailure returns why the rolling restart in progress has to stop, or "". Going on would take down the next node
// in the same way.
func (v *LeaderView) restartFailure() string {
	if why := v.RestartBlocker(v.State.Restart.Only); why != "" {
		return why
	}
	turn := v.State.RestartTurn()
	node := v.peer(turn.Node)
	if node == nil || !node.isHeard() {
		return ""
	}
	staysDown := node.Status.Role == RoleDown && node.Status.Problems.Serious() && v.RestartAge >= StuckDeadline
	if staysDown {
		return fmt.Sprintf("Postgres does not start on %s. See pgquorum status", v.State.NameOf(turn.Node))
	}
	return ""
}

// RuleRestartWaits is the rule of a decision by which a rolling restart waits.
const RuleRestartWaits RuleID = "M420"

// RestartWaits precedes the result of RestartWait in a decision.
const RestartWaits = "the rolling restart waits: "

// RestartWait returns what the rolling restart in progress waits for, or "".
func (v *LeaderView) RestartWait() string {
	s := v.State
	turn := s.RestartTurn()
	isAwaited := s.Member(turn.Node) != nil && !v.goneFor(turn.Node, LostAfter)
	if isAwaited && !v.peer(turn.Node).backSince(turn.Index) {
		return string(s.NameOf(turn.Node)) + " is restarting Postgres"
	}
	p := v.peer(s.Primary())
	if p == nil || !p.backSince(0) {
		return "no primary is serving"
	}
	for _, q := range v.restartScope(0) {
		c := q.Status.Config
		if c == nil || q.Status.Role == RoleDown {
			continue
		}
		// Unsent: an edit on that node may not be replicated yet.
		if c.Unsent || c.Version != s.Config().Version {
			return string(s.NameOf(q.Inc)) + " is updating its configuration"
		}
	}
	next := v.nextToRestart()
	if next == 0 {
		return v.awaitedLimits(p)
	}
	if v.RestartAge < RestartPatience && next != s.Primary() && !v.CommitsContinueWithout(next) {
		return fmt.Sprintf("commits would wait while %s restarts, because another standby does not stream. It goes ahead after %.0f s, unless you run pgquorum restart --cancel",
			s.NameOf(next), RestartPatience.Seconds())
	}
	return ""
}

// awaitedLimits names a standby that can lower a limit once it has replayed the primary's restart (PROTOCOL 22.3).
func (v *LeaderView) awaitedLimits(primary *PeerView) string {
	for _, q := range v.restartScope(v.State.Restart.Only) {
		limitsAreKnown := q.Status.Config != nil && primary.Status.Config != nil
		if q == primary || !limitsAreKnown || !v.hasRestartTurnLeft(q) {
			continue
		}
		for name, raised := range q.Status.Config.Limits {
			if now, known := primary.Status.Config.Limits[name]; known && now < raised {
				return string(v.State.NameOf(q.Inc)) + " has yet to replay the primary's lower limits"
			}
		}
	}
	return ""
}

// backSince reports whether a node serves or streams, with a Postgres that was started after an entry.
func (p *PeerView) backSince(index uint64) bool {
	if !p.isHeard() || p.Status.Started < index {
		return false
	}
	streams := p.Status.Role == RoleFollowing && p.Status.Streaming
	return p.Status.Serving || streams
}

// CommitsContinueWithout reports whether commits that are acknowledged now still are while a standby is down. It is
// also true where every standby is needed, since waiting for another cannot help there.
func (v *LeaderView) CommitsContinueWithout(standby Incarnation) bool {
	otherStandbys := len(v.State.D.Set) - 2 // less the primary and this one
	return !v.CommitsNeed(standby) || otherStandbys < v.State.D.K
}

// CommitsNeed reports whether commits would begin to wait if a standby stopped.
func (v *LeaderView) CommitsNeed(standby Incarnation) bool {
	d := v.State.D
	var streaming []Incarnation
	for _, inc := range d.Set {
		q := v.peer(inc)
		if inc != v.State.Primary() && q != nil && q.backSince(0) {
			streaming = append(streaming, inc)
		}
	}
	return d.Mode != ModeAsync && slices.Contains(streaming, standby) && len(streaming)-1 < d.K
}

// hasRestartTurnLeft reports whether a node may get a turn: it is up, and has not had too many.
func (v *LeaderView) hasRestartTurnLeft(q *PeerView) bool {
	turns := slices.DeleteFunc(slices.Clone(v.State.Restart.Turns), func(t RestartTurn) bool { return t.Node != q.Inc })
	return len(turns) < restartTurnsMax && q.backSince(0)
}

// nextToRestart is the next node of the rolling restart, or zero. That is the primary only if no standby is left.
func (v *LeaderView) nextToRestart() (next Incarnation) {
	r := v.State.Restart
	for _, q := range v.restartScope(r.Only) {
		settingsArePending := q.Status.Config != nil && len(q.Status.Config.Pending) > 0
		isDone := q.Status.Started >= r.Index && !settingsArePending
		if isDone || !v.hasRestartTurnLeft(q) {
			continue
		}
		if q.Inc != v.State.Primary() {
			return q.Inc
		}
		next = q.Inc
	}
	return next
}
