// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// commandBody is the JSON body of a command over HTTP.
type commandBody interface {
	// request validates the body and converts it to a cluster.Request. Otherwise it returns an HTTP status and a reason.
	request(op cluster.Operation, v *view.View) (r cluster.Request, code int, why string)
}

// bodyOf returns the empty body of an operation.
func bodyOf(op cluster.Op) commandBody {
	switch op {
	case cluster.OpRestart:
		return &restartBody{}
	case cluster.OpReload:
		return &reloadBody{}
	case cluster.OpReinit:
		return &reinitBody{}
	case cluster.OpRotateKeys:
		return &rotateKeysBody{}
	case cluster.OpConfigReset:
		return &resetBody{}
	case cluster.OpConfigRollback:
		return &rollbackBody{}
	case cluster.OpHBAAdd, cluster.OpHBARemove:
		return &ruleBody{}
	default:
		return &CommandBody{}
	}
}

// readBody parses a body, which may be empty. It rejects unknown fields: a misspelt candidate must not promote an
// arbitrary node.
func readBody(w http.ResponseWriter, r *http.Request, limit int64, into any) error {
	b, err := readAtMost(w, r, limit)
	if err != nil || len(bytes.TrimSpace(b)) == 0 {
		return err
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err = d.Decode(into); err != nil {
		return fmt.Errorf("parse the request: %w", err)
	}
	return nil
}

func readAtMost(w http.ResponseWriter, r *http.Request, limit int64) ([]byte, error) {
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		err = fmt.Errorf("%w: the limit is %d kB", err, limit>>10)
	}
	return b, err
}

func badRequest(why string) (cluster.Request, int, string) {
	return cluster.Request{}, http.StatusBadRequest, why
}

func unmetCondition(why string) (cluster.Request, int, string) {
	return cluster.Request{}, http.StatusPreconditionFailed, why + cluster.NothingDoneSuffix
}

// CommandBody is the body of a command over HTTP. The first three fields are Patroni's.
type CommandBody struct {
	Leader      string `json:"leader,omitempty"`       // The current primary. If another node is primary, nothing is done.
	Candidate   string `json:"candidate,omitempty"`    // The new primary. Default: the best standby.
	ScheduledAt string `json:"scheduled_at,omitempty"` // When to switch over, with a time zone: 2027-01-31T03:00+01:00. Default: now.
	Node        string `json:"node,omitempty"`         // The node to add or remove.
	MayLose     *bool  `json:"may_lose_commits,omitempty"`

	MayLoseSlots bool `json:"may_lose_slots,omitempty"` // Allow a switchover that loses logical replication slots.
}

func (o CommandBody) request(op cluster.Operation, v *view.View) (r cluster.Request, code int, why string) {
	r = cluster.Request{Op: op.Op, Target: cluster.NameOf(cmp.Or(o.Candidate, o.Node)), MayLoseSlots: o.MayLoseSlots}
	switch {
	case o.ScheduledAt != "" && !op.Schedules:
		return badRequest("only /switchover can be scheduled")
	case o.Leader != "" && o.Leader == o.Candidate:
		return badRequest(o.Leader + " cannot switch over to itself")
	case o.hasForeignField(op):
		return badRequest("invalid combination of fields for " + op.HTTP + ": see docs/reference/api.md")
	case op.Names && o.Node == "":
		return badRequest(`name the node: {"node": "pg4"}`)
	case op.Op == cluster.OpSwitchover && o.Leader == "": // so that a duplicate request does not switch over twice
		return badRequest(`name the current primary: {"leader": "pg1"}`)
	case op.Op == cluster.OpFailover && o.Candidate != "":
		r.Op = cluster.OpSwitchover // as with Patroni
	case op.Op == cluster.OpFailover && o.MayLose == nil:
		return badRequest(`name the candidate, or say whether acknowledged commits may be lost: {"may_lose_commits": false}`)
	case op.Loses:
		r.MayLose = *o.MayLose
	case o.ScheduledAt != "":
		var err error
		if r.At, err = ParseSchedule(o.ScheduledAt); err != nil {
			return badRequest("scheduled_at: " + err.Error())
		}
	}
	primary := ""
	if v.State != nil {
		primary = string(v.State.NameOf(v.State.Primary()))
	}
	if o.Leader != "" && o.Leader != primary {
		return unmetCondition(fmt.Sprintf("the primary is %s, not %s", cmp.Or(primary, "nobody"), o.Leader))
	}
	return r, 0, ""
}

// hasForeignField reports whether a field is set that does not apply to the operation.
func (o CommandBody) hasForeignField(op cluster.Operation) bool {
	return o.Node != "" && !op.Names || o.Candidate != "" && !op.Target && !op.Loses || o.MayLose != nil && (!op.Loses || o.Candidate != "") ||
		o.MayLoseSlots && !op.Slots && o.Candidate == ""
}

// ParseSchedule converts an ISO 8601 time with a time zone to cluster.Request.At. It never returns zero, which would
// mean now.
func ParseSchedule(text string) (unixMS int64, err error) {
	for _, clock := range []string{"15:04:05", "15:04"} {
		for _, zone := range []string{"Z07:00", "Z0700", "Z07"} {
			at, err := time.Parse("2006-01-02T"+clock+zone, strings.Replace(text, " ", "T", 1))
			switch {
			case err != nil:
			case at.UnixMilli() <= 0:
				return 0, errors.New(text + " is in the past")
			default:
				return at.UnixMilli(), nil
			}
		}
	}
	return 0, fmt.Errorf("%q is not a time with a time zone, such as 2027-01-31T03:00+01:00", text)
}

// restartBody is the body of POST /restart. All but its first two fields are Patroni's.
type restartBody struct {
	All     bool   `json:"all,omitempty"`             // Restart all nodes, standbys first.
	Node    string `json:"node,omitempty"`            // The one node to restart. Default: the node that is asked.
	Pending bool   `json:"restart_pending,omitempty"` // Restart only if a setting waits for it.
	Role    string `json:"role,omitempty"`            // Restart only if the node has this role: primary or replica.

	Schedule        any `json:"schedule,omitempty"`         // Rejected.
	Timeout         any `json:"timeout,omitempty"`          // Rejected.
	PostgresVersion any `json:"postgres_version,omitempty"` // Rejected.
}

func (o restartBody) request(op cluster.Operation, v *view.View) (r cluster.Request, code int, why string) {
	switch {
	case o.Schedule != nil:
		return badRequest("schedule is not supported: send the command when it is due, from cron for example")
	case o.Timeout != nil:
		return badRequest("timeout is not supported: leave it out")
	case o.PostgresVersion != nil:
		return badRequest("postgres_version is not supported: a new version of Postgres comes with a new container")
	case o.All && (o.Node != "" || o.Role != ""):
		return badRequest("all excludes node and role")
	case !slices.Contains([]string{"", "primary", "master", "replica"}, o.Role):
		return badRequest("role must be primary or replica")
	}
	r.Op = op.Op
	if !o.All {
		r.Target = cmp.Or(cluster.NameOf(o.Node), v.Name)
	}
	if why := o.unmet(v, r.Target); why != "" {
		return unmetCondition(why)
	}
	return r, 0, ""
}

// unmet returns which condition does not hold for a node, or for the cluster if target is empty.
func (o restartBody) unmet(v *view.View, target cluster.NodeName) string {
	if v.State == nil || target != "" && v.State.MemberNamed(target) == nil {
		return "" // the node refuses it, and says why
	}
	pending := slices.ContainsFunc(v.State.Members, func(m cluster.Member) bool {
		s, _ := v.StatusOf(m.Inc)
		return (target == "" || target == m.Name) && restartPending(s)
	})
	switch {
	case o.Role != "" && (o.Role == "replica") == (v.State.NameOf(v.State.Primary()) == target):
		return string(target) + " does not have the role " + o.Role
	case o.Pending && !pending:
		return "no restart is pending on " + cmp.Or(string(target), "any node")
	}
	return ""
}

// reloadBody is the body of POST /reload.
type reloadBody struct {
	All  bool   `json:"all,omitempty"`  // Reload on all nodes.
	Node string `json:"node,omitempty"` // The one node that reloads. Default: the node that is asked.
}

func (o reloadBody) request(op cluster.Operation, v *view.View) (cluster.Request, int, string) {
	switch {
	case o.All && o.Node != "":
		return badRequest("all excludes node")
	case o.All:
		return cluster.Request{Op: op.Op}, 0, ""
	}
	return cluster.Request{Op: op.Op, Target: cmp.Or(cluster.NameOf(o.Node), v.Name)}, 0, ""
}

// reinitBody is the body of POST /reinitialize.
type reinitBody struct {
	Node    string `json:"node,omitempty"`             // The standby to clone again. Default: the node that is asked.
	MayLose bool   `json:"may_lose_commits,omitempty"` // Even if it may have commits that no other node has.
	Force   bool   `json:"force,omitempty"`            // Patroni's. It has no effect: a start that hangs is always interrupted.
}

func (o reinitBody) request(op cluster.Operation, v *view.View) (cluster.Request, int, string) {
	return cluster.Request{Op: op.Op, Target: cmp.Or(cluster.NameOf(o.Node), v.Name), MayLose: o.MayLose}, 0, ""
}

// rotateKeysBody is the body of POST /rotate-keys.
type rotateKeysBody struct {
	Finish bool `json:"finish,omitempty"` // As pgquorum rotate-keys --finish.
}

func (o rotateKeysBody) request(op cluster.Operation, _ *view.View) (cluster.Request, int, string) {
	return cluster.Request{Op: op.Op, Finish: o.Finish}, 0, ""
}

// resetBody is the body of POST /config/reset.
type resetBody struct {
	Names []string `json:"names,omitempty"` // The settings. With node also pg_hba.conf and pg_ident.conf, and none means all.
	Node  string   `json:"node,omitempty"`  // Drop this node's own values, and leave the cluster's.
}

func (o resetBody) request(op cluster.Operation, _ *view.View) (cluster.Request, int, string) {
	if len(o.Names) == 0 && o.Node == "" {
		return badRequest(`name the settings, or the node whose own values are to be dropped: {"names": ["work_mem"]}`)
	}
	return cluster.Request{Op: op.Op, Target: cluster.NameOf(o.Node), Config: &cluster.ConfigRequest{Reset: o.Names}}, 0, ""
}

// rollbackBody is the body of POST /config/rollback.
type rollbackBody struct {
	Version *uint64 `json:"version,omitempty"` // Default: the one before the current.
}

func (o rollbackBody) request(op cluster.Operation, _ *view.View) (cluster.Request, int, string) {
	c := &cluster.ConfigRequest{}
	if o.Version != nil {
		if c.Version = *o.Version; c.Version == 0 {
			return badRequest("versions begin with 1: see /config/history")
		}
	}
	return cluster.Request{Op: op.Op, Config: c}, 0, ""
}

// ruleBody is the body of POST /hba/add and /hba/remove.
type ruleBody struct {
	Rule   string `json:"rule,omitempty"`   // A line of pg_hba.conf.
	Number *int   `json:"number,omitempty"` // From 1. The position of the new rule, by default the first; or the rule to remove.
}

func (o ruleBody) request(op cluster.Operation, _ *view.View) (cluster.Request, int, string) {
	r, err := RuleRequest(op.Op, o.Rule, o.Number)
	if err != nil {
		return badRequest(err.Error())
	}
	return r, 0, ""
}

// RuleRequest validates the arguments of cluster.OpHBAAdd or OpHBARemove. number is nil if there is none.
func RuleRequest(op cluster.Op, rule string, number *int) (cluster.Request, error) {
	c := &cluster.ConfigRequest{Rule: rule}
	if number != nil {
		c.Number = *number
	}
	switch {
	case number != nil && *number < 1:
		return cluster.Request{}, errors.New("rules are numbered from 1")
	case op == cluster.OpHBAAdd && rule == "":
		return cluster.Request{}, errors.New("give the rule, such as: host all all 10.0.0.0/8 scram-sha-256")
	case op == cluster.OpHBARemove && (rule == "") == (number == nil):
		return cluster.Request{}, errors.New("give either the rule or its number")
	}
	return cluster.Request{Op: op, Config: c}, nil
}
