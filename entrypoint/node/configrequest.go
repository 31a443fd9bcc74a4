// SPDX-License-Identifier: Apache-2.0

package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/confsync"
)

const (
	configWait        = 5 * time.Second  // for another node
	configCommitWait  = 15 * time.Second // for raft
	configRequestWait = time.Minute      // for all steps of a request
	configPoll        = 20 * time.Millisecond
)

// isConfigOp reports whether the shell executes an operation itself. These do not concern who may write, and so bypass
// the agent.
func isConfigOp(op cluster.Op) bool {
	return slices.Contains([]cluster.Op{cluster.OpReload, cluster.OpConfigSet, cluster.OpConfigReset, cluster.OpConfigRollback, cluster.OpHBAAdd, cluster.OpHBARemove}, op)
}

// refusal is an error after which nothing has changed.
func refusal(err error) cluster.Response {
	return cluster.Response{Msg: strings.TrimSuffix(err.Error(), ".") + cluster.NothingDoneSuffix}
}

func checkDataNode(s *cluster.State, name cluster.NodeName) error {
	switch m := s.MemberNamed(name); {
	case m == nil || m.Witness:
		return fmt.Errorf("%s is not a member of this cluster that runs Postgres", name)
	case m.Level < cluster.LevelConfig:
		return fmt.Errorf("%s runs an older version, which does not support this command: update it first", name)
	}
	return nil
}

// routeConfigRequest executes a request where it belongs: on the node that it names, or else on the primary, whose
// Postgres checks the change. Without a primary this node does, so that a cluster that is down can be corrected.
func (n *node) routeConfigRequest(ctx context.Context, r cluster.Request) cluster.Response {
	ctx, cancel := context.WithTimeout(ctx, configRequestWait)
	defer cancel()
	v := apiNode{n}.View()
	switch {
	case v.State == nil:
		return refusal(errNotReady)
	case v.State.Level < cluster.LevelConfig:
		return refusal(errors.New("some nodes run an older version, which does not support this command: update them first"))
	case r.Op == cluster.OpReload && r.Target == "":
		return n.reloadAll(ctx, v)
	case r.Target != "":
		if err := checkDataNode(v.State, r.Target); err != nil {
			return refusal(err)
		}
		return n.configRequestOn(ctx, r.Target, r)
	case v.ServingPrimary() != 0:
		return n.configRequestOn(ctx, v.State.NameOf(v.Primary()), r)
	case n.opt.Agent.Witness:
		return refusal(errors.New("no primary is serving: run the command on a node with Postgres"))
	}
	return n.executeConfigRequest(ctx, r)
}

func (n *node) configRequestOn(ctx context.Context, name cluster.NodeName, r cluster.Request) cluster.Response {
	if name == n.opt.Agent.Name {
		return n.executeConfigRequest(ctx, r)
	}
	var answer cluster.Response
	if err := n.queryPeer(ctx, string(name), r, &answer); err != nil {
		return cluster.Response{Msg: fmt.Sprintf("%s did not answer (%v): see pgquorum status and pgquorum config history", name, err)}
	}
	return answer
}

// reloadAll reloads every node, the primary last: an edit there is then applied by the others anyway.
func (n *node) reloadAll(ctx context.Context, v *view.View) cluster.Response {
	members := slices.SortedFunc(slices.Values(v.State.Members), func(a, b cluster.Member) int { return cmp.Compare(a.Name, b.Name) })
	if i := slices.IndexFunc(members, func(m cluster.Member) bool { return m.Inc == v.Primary() }); i >= 0 {
		members = append(slices.Delete(slices.Clone(members), i, i+1), members[i])
	}
	var done, failed []string
	for _, m := range members {
		if m.Witness {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, 2*configWait)
		if a := n.configRequestOn(limited, m.Name, cluster.Request{Op: cluster.OpReload, Target: m.Name}); a.OK {
			done = append(done, string(m.Name))
		} else {
			failed = append(failed, strings.TrimSuffix(a.Msg, cluster.NothingDoneSuffix))
		}
		cancel()
	}
	slices.Sort(done)
	text := slices.Concat([]string{"Postgres has reloaded its configuration on " + cmp.Or(strings.Join(done, ", "), "no node")}, failed, configNotes(n.awaitConfig(ctx), nil))
	return cluster.Response{OK: len(failed) == 0, Msg: strings.Join(text, ". ")}
}

// executeConfigRequest executes a request on this node.
func (n *node) executeConfigRequest(ctx context.Context, r cluster.Request) cluster.Response {
	var c cluster.ConfigRequest
	if r.Config != nil {
		c = *r.Config
	}
	defer n.wakeConfig()
	name := string(n.opt.Agent.Name)
	switch {
	case r.Op == cluster.OpReload:
		before := n.configStatus(ctx).Refused
		if err := n.pg.ReloadConfig(ctx); err != nil {
			return refusal(fmt.Errorf("%s: %w", name, err))
		}
		if s := n.configStatus(ctx); s.Invalid != "" {
			return cluster.Response{Msg: "The files of " + name + " have an error: " + s.Invalid}
		} else if s.Refused != "" && s.Refused != before {
			return cluster.Response{Msg: "An edit on " + name + " was taken back: " + s.Refused}
		}
		if why, err := n.pg.CheckHBA(ctx); err != nil {
			return cluster.Response{Msg: fmt.Sprintf("%s has reloaded, but its rules could not be checked: %v", name, err)}
		} else if why != "" {
			return cluster.Response{Msg: "On " + name + ", " + why}
		}
		return cluster.Response{OK: true, Msg: "Postgres has reloaded its configuration on " + name}
	case r.Target != "" && r.Op == cluster.OpConfigReset:
		return n.dropOwnConfig(ctx, c.Reset)
	case r.Target != "":
		return refusal(fmt.Errorf("%s changes the whole cluster; for one standby, use ALTER SYSTEM or edit its files", r.Op))
	}
	return gatewayClients{n}.warn(ctx, r.Op, n.changeConfig(ctx, r.Op, c))
}

func (n *node) configStatus(ctx context.Context) cluster.ConfigStatus {
	if s, _ := n.pg.SyncConfig(ctx); s != nil {
		return *s
	}
	return cluster.ConfigStatus{}
}

func (n *node) dropOwnConfig(ctx context.Context, names []string) cluster.Response {
	node := string(n.opt.Agent.Name)
	for i := range names {
		names[i] = strings.ToLower(names[i])
	}
	if err := n.pg.DropOwnConfig(ctx, names); err != nil {
		return refusal(fmt.Errorf("%s: %w", node, err))
	}
	s := n.configStatus(ctx)
	if len(s.Held) > 0 {
		return cluster.Response{Msg: fmt.Sprintf("%s cannot use the cluster's %s: %s", node, strings.Join(s.Held, ", "), s.HeldWhy)}
	}
	text := node + " has dropped its own " + cmp.Or(strings.Join(names, ", "), "configuration")
	if left := slices.DeleteFunc(slices.Sorted(maps.Keys(s.Own)), func(name string) bool { return len(names) > 0 && !slices.Contains(names, name) }); len(left) > 0 {
		text += ". Its container's arguments, variables or mounts still set " + strings.Join(left, ", ")
	}
	if len(s.Pending) > 0 {
		text += ". A restart is pending for " + strings.Join(s.Pending, ", ") + ": pgquorum restart " + node
	}
	return cluster.Response{OK: true, Msg: text}
}

// changeConfig makes the next version of the configuration. If another change comes first, it begins again.
func (n *node) changeConfig(ctx context.Context, op cluster.Op, r cluster.ConfigRequest) cluster.Response {
	for {
		s, err := n.settledConfig(ctx)
		if err != nil {
			return refusal(err)
		}
		edits, how, err := confsync.Edits(s, op, r)
		now := s.Config()
		switch {
		case err != nil:
			return refusal(err)
		case len(edits) == 0 && op == cluster.OpConfigReset:
			return cluster.Response{OK: true, Msg: fmt.Sprintf("nothing to reset: version %d does not set %s", now.Version, strings.Join(r.Reset, ", "))}
		case len(edits) == 0:
			text := fmt.Sprintf("the configuration is already so (version %d)", now.Version)
			return observeConfigEffect(ctx, n.awaitConfig(ctx), n.nodeConfig).answer(op, r, nil, []string{text})
		case now.Values.With(edits).Size() > cluster.ConfigBytesMax:
			return refusal(fmt.Errorf("the configuration may have at most %d kB", cluster.ConfigBytesMax>>10))
		}
		// A rollback returns to what was checked before, and must work while Postgres is down.
		if err := n.pg.CheckConfig(ctx, edits); err != nil && (op != cluster.OpConfigRollback || !errors.Is(err, confsync.ErrUnchecked)) {
			return refusal(err)
		}
		change := cluster.ChangeConfig{From: now.Version, ID: rand.Uint64(), By: n.opt.Agent.Name, How: how, Edits: edits}
		made, err := n.proposeConfig(ctx, change)
		if err != nil {
			return cluster.Response{Msg: "no majority of the nodes has confirmed it; it may still take effect: see pgquorum config history"}
		}
		if made != nil && made.ID == change.ID {
			text := fmt.Sprintf("version %d changes %s", made.Version, strings.Join(edits.Names(), ", "))
			v := n.awaitConfig(ctx)
			return observeConfigEffect(ctx, v, n.nodeConfig).answer(op, r, edits, append([]string{text}, configNotes(v, edits.Names())...))
		}
	}
}

// settledConfig returns the state once it has the edits that were made on this node, such as an ALTER SYSTEM just before.
func (n *node) settledConfig(ctx context.Context) (s *cluster.State, err error) {
	if !waitFor(ctx, configWait, func() bool {
		_, proposal := n.pg.SyncConfig(ctx)
		s = n.fsm.State()
		return proposal == nil && s.Config().Version > 0
	}) && s.Config().Version == 0 {
		err = errors.New("the configuration is not replicated yet: a primary has to serve first")
	}
	return s, err
}

// proposeConfig proposes a change until the version after c.From exists, and returns that.
func (n *node) proposeConfig(ctx context.Context, c cluster.ChangeConfig) (*cluster.ConfigVersion, error) {
	var last time.Time
	if !waitFor(ctx, configCommitWait, func() bool {
		applied := n.fsm.State().Config().Version > c.From
		if !applied && time.Since(last) > configInterval {
			last = time.Now()
			n.shell.Propose(cluster.Command{ChangeConfig: &c})
		}
		return applied
	}) {
		return nil, context.DeadlineExceeded
	}
	return n.fsm.State().ConfigAt(c.From + 1), nil
}

// awaitConfig waits a limited time until every running Postgres has the current version.
func (n *node) awaitConfig(ctx context.Context) (v *view.View) {
	n.wakeConfig()
	waitFor(ctx, configWait, func() bool {
		_, proposal := n.pg.SyncConfig(ctx)
		v = apiNode{n}.View()
		return proposal == nil && v.State != nil && !slices.ContainsFunc(v.State.Members, func(m cluster.Member) bool {
			s, _ := v.StatusOf(m.Inc)
			return s != nil && s.Role != cluster.RoleDown && (s.Config == nil || s.Config.Unsent || s.Config.Version < v.State.Config().Version)
		})
	})
	return v
}

func waitFor(ctx context.Context, limit time.Duration, done func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for !done() {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(configPoll):
		}
	}
	return true
}

// configNotes tells the operator where the changed settings and files are not in effect, and why.
func configNotes(v *view.View, changed []string) (notes []string) {
	if v.State == nil {
		return nil
	}
	var pending, behind []string
	for _, m := range slices.SortedFunc(slices.Values(v.State.Members), func(a, b cluster.Member) int { return cmp.Compare(a.Name, b.Name) }) {
		s, _ := v.StatusOf(m.Inc)
		if m.Witness {
			continue
		}
		if s == nil || s.Config == nil || s.Config.Version < v.State.Config().Version {
			behind = append(behind, string(m.Name))
			continue
		}
		pending = append(pending, s.Config.Pending...)
		for _, name := range changed {
			if _, own := s.Config.Own[name]; slices.Contains(s.Config.Held, name) {
				notes = append(notes, fmt.Sprintf("%s cannot use this %s: %s", m.Name, name, s.Config.HeldWhy))
			} else if own {
				notes = append(notes, fmt.Sprintf("%s has its own %s, set or tuned there: see pgquorum config show --node %[1]s", m.Name, name))
			}
		}
	}
	if len(behind) > 0 {
		notes = append(notes, "It is not applied yet on "+strings.Join(behind, ", "))
	}
	if slices.Sort(pending); len(pending) > 0 {
		notes = append(notes, "A restart is pending for "+strings.Join(slices.Compact(pending), ", ")+": pgquorum restart")
	}
	return notes
}

// checkSchedule refuses a switchover that is scheduled for the past. The agent does not know the time of day.
func checkSchedule(r cluster.Request, now time.Time) error {
	if at := time.UnixMilli(r.At); r.Op == cluster.OpSwitchover && r.At != 0 && at.Before(now) {
		return fmt.Errorf("%s has passed: it is %s now", at.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	return nil
}
