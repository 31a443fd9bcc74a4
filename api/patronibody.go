// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// Tools written for Patroni send fields that pgquorum's commands do not have, such as "leader" or "restart_pending".
// Most are conditions: do this only if that node is still the primary. They are checked here, against this node's view,
// before the command is sent. A condition that does not hold is an unmetCondition (HTTP 412), and any other error a bad
// request (400).

// patroniFields are those fields of a body that are not parameters of its command: Patroni's conditions, and its way to
// choose a node.
type patroniFields interface {
	// apply validates them, and completes the arguments.
	apply(s command.Spec, a command.Args, v *view.View) error
}

func patroniFieldsOf(op cluster.Op) patroniFields {
	switch op {
	case cluster.OpRestart:
		return &restartBody{}
	case cluster.OpReload:
		return &reloadBody{}
	case cluster.OpReinit:
		return &reinitBody{}
	default:
		return &CommandBody{}
	}
}

// unmetCondition is a condition of a valid request that does not hold.
type unmetCondition string

func (e unmetCondition) Error() string { return string(e) }

var errNoSchedule = errors.New("only /switchover can be scheduled")

// patroniSpec applies Patroni's rules for a change of primary, by which a failover to a candidate is a switchover.
func patroniSpec(s command.Spec, fields jsonObject) (command.Spec, error) {
	switch {
	case s.Op == cluster.OpSwitchover && isBlank(fields["leader"]): // so that a duplicate request does not switch over twice
		return s, errors.New(`name the current primary: {"leader": "pg1"}`)
	case s.Op != cluster.OpFailover:
	case !isBlank(fields["scheduled_at"]):
		return s, errNoSchedule
	case !isBlank(fields["candidate"]):
		return command.Named(cluster.OpSwitchover), nil
	case isBlank(fields[command.MayLoseCommits.Key()]):
		return s, errors.New(`name the candidate, or say whether acknowledged commits may be lost: {"may_lose_commits": false}`)
	}
	return s, nil
}

// CommandBody is the body of a command over HTTP. The first three fields are Patroni's.
type CommandBody struct {
	Leader      string `json:"leader,omitempty"`       // The current primary. If another node is primary, nothing is done.
	Candidate   string `json:"candidate,omitempty"`    // The new primary. Default: the best standby.
	ScheduledAt string `json:"scheduled_at,omitempty"` // When to switch over, with a time zone: 2027-01-31T03:00+01:00. Default: now.
	Node        string `json:"node,omitempty"`         // The node to add or remove.
	MayLose     *bool  `json:"may_lose_commits,omitempty"`

	MayLoseSlots bool   `json:"may_lose_slots,omitempty"` // Allow a switchover that loses logical replication slots.
	Drain        string `json:"drain,omitempty"`          // How long a switchover waits for open transactions: 30s. Default: PGQUORUM_DRAIN.

	MayPause        bool `json:"may_pause,omitempty"`         // Allow a switchover whose copy of the unlogged tables pauses writes for more than 5 s.
	MayLoseUnlogged bool `json:"may_lose_unlogged,omitempty"` // Allow a switchover that empties the unlogged tables.
}

func (o CommandBody) apply(s command.Spec, a command.Args, v *view.View) error {
	primary := ""
	if v.State != nil {
		primary = string(v.State.NameOf(v.State.Primary()))
	}
	switch {
	case o.ScheduledAt != "":
		return errNoSchedule
	case o != CommandBody{Leader: o.Leader}: // the command's own fields are gone, so any but Leader is misplaced
		return errors.New("invalid combination of fields for " + string(s.Op) + ": see docs/reference/api.md")
	case o.Leader == "":
	case s.Op == cluster.OpSwitchover && o.Leader == string(a.Node()):
		return errors.New(o.Leader + " cannot switch over to itself")
	case o.Leader != primary:
		return unmetCondition(fmt.Sprintf("the primary is %s, not %s", cmp.Or(primary, "nobody"), o.Leader))
	}
	return nil
}

// defaultToThisNode makes a command act on the node that is asked, as in Patroni.
func defaultToThisNode(all bool, a command.Args, v *view.View) error {
	switch {
	case all && a.Given(command.Node):
		return errors.New("all excludes node")
	case all || a.Given(command.Node):
		return nil
	}
	return a.Add(command.Node, string(v.Name))
}

type restartBody struct {
	All     bool   `json:"all,omitempty"`             // Restart all nodes, standbys first. Default: the node that is asked.
	Pending bool   `json:"restart_pending,omitempty"` // Restart only if a setting waits for it.
	Role    string `json:"role,omitempty"`            // Restart only if the node has this role: primary or replica.

	Schedule        any `json:"schedule,omitempty"`         // Rejected.
	Timeout         any `json:"timeout,omitempty"`          // Rejected.
	PostgresVersion any `json:"postgres_version,omitempty"` // Rejected.
}

func (o restartBody) apply(_ command.Spec, a command.Args, v *view.View) error {
	switch {
	case o.Schedule != nil:
		return errors.New("schedule is not supported: send the command when it is due, from cron for example")
	case o.Timeout != nil:
		return errors.New("timeout is not supported: leave it out")
	case o.PostgresVersion != nil:
		return errors.New("postgres_version is not supported: a new version of Postgres comes with a new container")
	case o.All && o.Role != "":
		return errors.New("all excludes role")
	case !slices.Contains([]string{"", "primary", "master", "replica"}, o.Role):
		return errors.New("role must be primary or replica")
	}
	if err := defaultToThisNode(o.All, a, v); err != nil {
		return err
	}
	if why := o.unmet(v, a.Node()); why != "" {
		return unmetCondition(why)
	}
	return nil
}

// unmet returns which condition does not hold for a node, or for the cluster if target is empty.
func (o restartBody) unmet(v *view.View, target cluster.NodeName) string {
	if v.State == nil || (target != "" && v.State.MemberNamed(target) == nil) {
		return "" // the node refuses it, and says why
	}
	pending := slices.ContainsFunc(v.State.Members, func(m cluster.Member) bool {
		s, _ := v.StatusOf(m.Inc)
		return (target == "" || target == m.Name) && restartPending(s)
	})
	switch {
	// The role is wrong if "replica" is asked of the primary, or "primary" of another node.
	case o.Role != "" && (o.Role == "replica") == (v.State.NameOf(v.State.Primary()) == target):
		return string(target) + " does not have the role " + o.Role
	case o.Pending && !pending:
		return "no restart is pending on " + cmp.Or(string(target), "any node")
	}
	return ""
}

type reloadBody struct {
	All bool `json:"all,omitempty"` // Reload on all nodes. Default: the node that is asked.
}

func (o reloadBody) apply(_ command.Spec, a command.Args, v *view.View) error {
	return defaultToThisNode(o.All, a, v)
}

type reinitBody struct {
	Force bool `json:"force,omitempty"` // Patroni's. It has no effect: a start that hangs is always interrupted.
}

func (reinitBody) apply(_ command.Spec, a command.Args, v *view.View) error {
	return defaultToThisNode(false, a, v)
}
