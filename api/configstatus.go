// SPDX-License-Identifier: Apache-2.0

package api

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// The parts of the status document about the configuration of Postgres, a rolling restart and a scheduled switchover.
//
// The cluster replicates one configuration, but a node may override it, for example on its command line. Each node
// reports such values of its own (ConfigStatus.Own), and one that could be a secret as a checksum. Clients would notice
// a difference after a failover, so the status lists them. A quarantined member, whose volume is not trusted, is left
// out.

// configStatus describes the replicated configuration, or returns nil if there is none yet.
func configStatus(v *view.View) *status.Config {
	current := v.State.Config()
	if current.Version == 0 {
		return nil
	}
	return &status.Config{Version: current.Version, Differences: differences(current.Values, ownValues(v))}
}

// ownValues returns ConfigStatus.Own of each data node that reports its configuration, by node name.
func ownValues(v *view.View) map[string]map[string]string {
	own := map[string]map[string]string{}
	for _, m := range v.State.Members {
		if s, _ := v.StatusOf(m.Inc); s != nil && s.Config != nil && !m.Witness && !m.Quarantined {
			own[string(m.Name)] = s.Config.Own
		}
	}
	return own
}

// differences lists what differs between nodes. A value that all nodes override alike survives a failover, and is left
// out.
func differences(shared cluster.ConfigValues, own map[string]map[string]string) (out []status.Difference) {
	names := map[string]string{}
	for _, values := range own {
		maps.Copy(names, values)
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		d := status.Difference{Name: name, Values: map[string]string{}}
		for node, values := range own {
			value, ok := values[name]
			if !ok {
				value = shownClusterValue(shared, name)
			}
			d.Values[node] = value
		}
		if len(slices.Compact(slices.Collect(maps.Values(d.Values)))) > 1 {
			out = append(out, d)
		}
	}
	return out
}

// shownClusterValue returns the cluster's value of a setting or file in the form of ConfigStatus.Own.
func shownClusterValue(shared cluster.ConfigValues, name string) string {
	if file := cluster.ConfigFile(name); file == cluster.FileHBA || file == cluster.FileIdent {
		return cluster.ShownFile(shared[file.Key("")])
	}
	if value := shared.Setting(name); value != nil {
		return cluster.ShownValue(*value, guc.IsPublic(name, *value))
	}
	return ""
}

// clusterName returns Postgres' cluster_name, or "" if it is not set or not known.
func clusterName(v *view.View) string {
	const setting = "cluster_name"
	if value := v.State.Config().Values.Setting(setting); value != nil {
		return *value
	}
	if c := v.Local.Config; c != nil && !strings.HasPrefix(c.Own[setting], cluster.HiddenValue) {
		return c.Own[setting]
	}
	return ""
}

func memberConfig(c *cluster.ConfigStatus, primary bool) *status.MemberConfig {
	if c == nil {
		return nil
	}
	// Limits are settings such as max_connections, which must not be lower on a standby than on its primary.
	out := &status.MemberConfig{Version: c.Version, PendingRestart: c.Pending, Held: c.Held, HeldWhy: c.HeldWhy, Refused: c.Refused, Invalid: c.Invalid}
	if !primary && !c.Primary { // a standby reports only the limits that it has raised, but a primary all
		out.Raised = c.Limits
	}
	return out
}

// cannotRestart reports whether a node's Postgres would not start with its configuration files.
func cannotRestart(s *cluster.Status) bool {
	return s != nil && s.Config != nil && s.Config.Invalid != ""
}

// restartPending reports whether a setting waits for a restart of a node's Postgres.
func restartPending(s *cluster.Status) bool {
	return s != nil && s.Config != nil && len(s.Config.Pending) > 0
}

func restartStatus(v *view.View) *status.Restart {
	r := v.State.Restart
	if r == nil {
		return nil
	}
	out := &status.Restart{Running: !r.Ended, Failure: r.Failure}
	for _, t := range r.Turns {
		out.Turns = append(out.Turns, v.Label(t.Node))
	}
	return out
}

func scheduledStatus(v *view.View) *status.Scheduled {
	if v.State == nil || v.State.Scheduled == nil {
		return nil
	}
	w := v.State.Scheduled
	return &status.Scheduled{At: formatTime(w.At), From: v.Label(w.From), To: string(w.Target)}
}

// redactConfig replaces the checksums of values by numbers, because they would help to guess a weak password.
func redactConfig(d *status.Doc) {
	if d.Config == nil {
		return
	}
	for _, diff := range d.Config.Differences {
		numberChecksums(diff.Values)
	}
}

func numberChecksums(byNode map[string]string) {
	var seen []string
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		value := byNode[node]
		if !strings.HasPrefix(value, cluster.HiddenValue) {
			continue
		}
		if !slices.Contains(seen, value) {
			seen = append(seen, value)
		}
		byNode[node] = "variant " + strconv.Itoa(slices.Index(seen, value)+1)
	}
}

// Differences lists what differs between the data nodes, with checksums for values that could be secrets.
func Differences(v *view.View) []status.Difference {
	if c := Status(v).Config; c != nil && c.Differences != nil {
		return c.Differences
	}
	return []status.Difference{}
}
