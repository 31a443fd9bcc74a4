// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// That raft has committed a change of the configuration does not mean that Postgres uses it. A node may have its own
// value, which overrides the cluster's. It may hold the value back, because a start or a login would fail with it. Or
// it may need a restart. This file turns the nodes' reports into the outcome and the text of the command.

// configEffect is what the nodes have made of the current version of the configuration. Absent nodes are left out.
type configEffect struct {
	nodes map[cluster.NodeName]*cluster.ConfigStatus
	// usesFile reports whether a node has the cluster's pg_hba.conf or pg_ident.conf. Its rules may differ all the same,
	// by a mounted file that this includes.
	usesFile func(cluster.NodeName, cluster.ConfigFile) bool
}

func observeConfigEffect(ctx context.Context, v *view.View, describe func(context.Context, string) (cluster.NodeConfig, error)) configEffect {
	e := configEffect{nodes: map[cluster.NodeName]*cluster.ConfigStatus{}, usesFile: func(name cluster.NodeName, file cluster.ConfigFile) bool {
		c, _ := describe(ctx, string(name)) // without an answer, the difference counts
		if file == cluster.FileHBA {
			return c.HBA.Source == cluster.SourceClusterFile
		}
		return c.Ident.Source == cluster.SourceClusterFile
	}}
	if v.State == nil {
		return e
	}
	for _, m := range v.State.Members {
		if s, _ := v.StatusOf(m.Inc); s != nil && s.Config != nil && s.Role != cluster.RoleDown && s.Config.Version == v.State.Config().Version {
			e.nodes[m.Name] = s.Config
		}
	}
	return e
}

// answer is the response to a request whose change the cluster has. It is a success only if that has had its effect
// (PROTOCOL 21.10).
func (e configEffect) answer(op cluster.Op, r cluster.ConfigRequest, edits cluster.ConfigEdits, text []string) cluster.Response {
	names, set := edits.Names(), map[string]bool{}
	for name := range r.Set {
		names, set[strings.ToLower(name)] = append(names, strings.ToLower(name)), true
	}
	if op == cluster.OpHBAAdd {
		names = append(names, string(cluster.FileHBA))
	}
	slices.Sort(names)
	outcome := cluster.OutcomeDone
	for _, name := range slices.Compact(names) {
		if nodes := e.without(name, set[name]); len(nodes) > 0 {
			outcome, text = cluster.OutcomeFailed, append(text, fmt.Sprintf("The cluster's %s is not in effect on %s: see pgquorum status and pgquorum config diff", name, strings.Join(nodes, ", ")))
		}
	}
	return outcome.Response(strings.Join(text, ". "))
}

// without lists the nodes that keep a change from counting. Machines may have their own value of a setting on purpose,
// so that fails only if none takes the value that was set. A rule that one node lacks is gone after a failover.
func (e configEffect) without(name string, set bool) (nodes []string) {
	var overriding []string
	file := cluster.ConfigFile(name)
	for _, node := range slices.Sorted(maps.Keys(e.nodes)) {
		s := e.nodes[node]
		_, own := s.Own[name]
		if own {
			overriding = append(overriding, string(node))
		}
		if slices.Contains(s.Held, name) || (own && (file == cluster.FileHBA || file == cluster.FileIdent) && !e.usesFile(node, file)) {
			nodes = append(nodes, string(node))
		}
	}
	if set && len(overriding) == len(e.nodes) {
		return overriding
	}
	return nodes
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
			_, own := s.Config.Own[name]
			if slices.Contains(s.Config.Held, name) {
				notes = append(notes, fmt.Sprintf("%s cannot use this %s: %s", m.Name, name, s.Config.HeldWhy))
			} else if own {
				notes = append(notes, fmt.Sprintf("%s has its own %s, set or tuned there: see pgquorum config show --node %[1]s", m.Name, name))
			}
		}
	}
	if len(behind) > 0 {
		notes = append(notes, "It is not applied yet on "+strings.Join(behind, ", "))
	}
	slices.Sort(pending)
	if len(pending) > 0 {
		notes = append(notes, "A restart is pending for "+strings.Join(slices.Compact(pending), ", ")+": pgquorum restart")
	}
	return notes
}
