// SPDX-License-Identifier: Apache-2.0

package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

// NodeFacts is a node's response to the request for its facts.
type NodeFacts struct {
	status.Facts
	Err          error
	Asked, Heard time.Time
}

// Cluster checks a cluster, given its status and the answers of its members.
func Cluster(d status.Doc, answers map[string]NodeFacts) []status.Check {
	if d.Phase == status.PhaseFollowing {
		return append([]status.Check{checkFollowers(d)}, mergeNodeChecks(answers)...)
	}
	checks := []status.Check{checkService(d), checkMembers(d), checkLinks(d)}
	checks = append(checks, mergeNodeChecks(answers)...)
	return append(checks, checkClocks(d.Node, answers), checkVersions(d), checkSettings(d, answers))
}

// Alarm is a cluster-wide condition that needs an operator.
type Alarm struct{ Name, Text string }

// Alarms returns the conditions that `pgquorum status` shows in capitals. Each fails a doctor check.
func Alarms(d status.Doc) (all []Alarm) {
	if d.Paused {
		all = append(all, Alarm{"PAUSED", cmp.Or(d.WayOut, "automatic failover is off until `pgquorum resume`")})
	}
	if d.Refuses != "" {
		all = append(all, Alarm{"READ ONLY", d.Refuses})
	}
	if d.OneCopy {
		text := "the last commits may be on one node only, and are lost if its disk fails. This ends when another node is in sync"
		if !slices.ContainsFunc(d.Members, func(m status.Member) bool { return m.Role == status.RoleStandby || m.Role == status.RoleLearner }) {
			text = "only one node has the data, which is lost if its disk fails. Start the lost nodes with empty volumes"
		}
		all = append(all, Alarm{"ONE COPY", text})
	}
	return all
}

const troublePrefix = "TROUBLE: "

// MemberProblems returns the notes of `pgquorum status` about a node that need an operator. Each fails a doctor check.
func MemberProblems(m status.Member) (all []string) {
	if m.Trouble != "" {
		all = append(all, troublePrefix+m.Trouble)
	}
	if m.DiskLeft != "" {
		all = append(all, m.DiskLeft+" of disk space left: free some, or enlarge the volume")
	}
	return append(all, m.NotCopied...)
}

// checkService checks that clients are served, and that one node can be lost.
func checkService(d status.Doc) status.Check {
	const name = "cluster"
	if d.Primary == "" {
		return trouble(name, "there is no primary: %s", NoPrimary(d))
	}
	var findings []string
	if d.Waits != nil {
		findings = append(findings, "commits wait: "+d.Waits.Why)
	}
	for _, a := range Alarms(d) {
		findings = append(findings, a.Name+": "+a.Text)
	}
	switch {
	case len(findings) > 0:
		return trouble(name, "%s", strings.Join(findings, ". "))
	case !d.Redundant && len(d.Members) > 1:
		return trouble(name, "%s is the primary, but the cluster is not redundant: pgquorum status shows why", d.Primary)
	}
	return ok(name, "%s is the primary", d.Primary)
}

// checkFollowers checks that all nodes of a standby cluster stream.
func checkFollowers(d status.Doc) status.Check {
	for _, f := range d.Followers {
		if f.Trouble != "" || f.State != string(cluster.FollowStreaming) {
			return trouble("cluster", "%s of this standby cluster is %s: %s", f.Name, f.State, cmp.Or(f.Trouble, f.Task, "see pgquorum status"))
		}
	}
	return ok("cluster", "a standby cluster, with %d nodes that stream", len(d.Followers))
}

// NoPrimary explains why there is no primary, with the remedy if one is known.
func NoPrimary(d status.Doc) string {
	if d.Phase == status.PhaseForming && d.Forming == "" {
		return "none known to this node, which is waiting to join the cluster. Try another node"
	}
	return cmp.Or(d.WayOut, d.Lacking, d.Forming, "none accepts clients yet. See `pgquorum status` for what the cluster waits for, and docs/guides/troubleshooting.md#writes-have-stopped for what to do")
}

// checkMembers checks that no member reports trouble.
func checkMembers(d status.Doc) status.Check {
	var findings []string
	if d.Backups != nil && d.Backups.Lacking != "" {
		findings = append(findings, d.Backups.Lacking)
	}
	for _, m := range d.Members {
		for _, text := range MemberProblems(m) {
			findings = append(findings, m.Name+": "+strings.TrimPrefix(text, troublePrefix))
		}
	}
	if len(findings) > 0 {
		return trouble("nodes", "%s", strings.Join(findings, "; "))
	}
	return ok("nodes", "no reachable node reports a problem")
}

// checkLinks checks that this node reaches every other node by name on the cluster port.
func checkLinks(d status.Doc) status.Check {
	var findings []string
	for _, m := range d.Members {
		if m.State == status.StateUnreachable {
			findings = append(findings, m.Name+": "+m.WhyNot)
		}
	}
	if len(findings) > 0 {
		return trouble("names", "%s cannot reach %s", d.Node, strings.Join(findings, "; "))
	}
	return ok("names", "%s reaches every other node by name", d.Node)
}

// mergeNodeChecks merges the nodes' local checks. Identical results share a line.
func mergeNodeChecks(answers map[string]NodeFacts) []status.Check {
	var out []status.Check
	var on [][]string
	nodes := slices.Sorted(maps.Keys(answers))
	for _, node := range nodes {
		checks := answers[node].Checks
		if err := answers[node].Err; err != nil {
			checks = []status.Check{unknown("nodes", err)}
		}
		for _, c := range checks {
			i := slices.Index(out, c)
			if i < 0 {
				i, out, on = len(out), append(out, c), append(on, nil)
			}
			on[i] = append(on[i], node)
		}
	}
	for i := range out {
		out[i].Text = strings.Join(on[i], ", ") + ": " + out[i].Text
	}
	slices.SortStableFunc(out, func(a, b status.Check) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// maxClockSkew is the tolerated clock difference. Leases do not depend on it, but now() and log timestamps do.
const maxClockSkew = time.Second

func checkClocks(self string, answers map[string]NodeFacts) status.Check {
	var off, answered []string
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		a := answers[node]
		if a.Err != nil || node == self {
			continue
		}
		answered = append(answered, node)
		at := time.UnixMilli(a.At)
		if ahead := at.Sub(a.Heard); ahead > maxClockSkew {
			off = append(off, fmt.Sprintf("%s is %s ahead", node, ahead.Round(time.Second)))
		}
		if behind := a.Asked.Sub(at); behind > maxClockSkew {
			off = append(off, fmt.Sprintf("%s is %s behind", node, behind.Round(time.Second)))
		}
	}
	switch {
	case len(off) > 0:
		return trouble("clocks", "compared with %s, %s: synchronize the machines' clocks with NTP, or now() jumps when the primary changes", self, strings.Join(off, ", "))
	case len(answered) == 0 && len(answers) > 1:
		return unknown("clocks", errors.New("no other node answers"))
	}
	return ok("clocks", "less than a second apart")
}

// checkVersions checks that all nodes run the same pgquorum, in an image that matches their data.
func checkVersions(d status.Doc) status.Check {
	var findings, silent, unchecked []string
	if d.Update != "" {
		findings = append(findings, "the update is "+d.Update+": start every node with the same image")
	}
	for _, m := range d.Members {
		for _, text := range m.Differs {
			findings = append(findings, m.Name+": "+text)
		}
		for _, text := range m.Advice {
			if strings.HasPrefix(text, cluster.NotCompared) {
				unchecked = append(unchecked, m.Name+": "+text)
			}
		}
		if m.Role != status.RoleWitness && m.State != status.StateServing && m.State != status.StateStreaming {
			silent = append(silent, m.Name)
		}
	}
	switch {
	case len(findings) > 0:
		return trouble("versions", "%s", strings.Join(findings, "; "))
	case len(silent) > 0:
		return unknown("versions", fmt.Errorf("no Postgres is serving or streaming on %s", strings.Join(silent, ", ")))
	case len(unchecked) > 0:
		return status.Check{Name: "versions", State: Unknown, Text: strings.Join(unchecked, "; ")}
	}
	return ok("versions", "collation and extension versions match the data")
}

func checkSettings(d status.Doc, answers map[string]NodeFacts) status.Check {
	if d.Config != nil && d.Config.Version > 0 {
		return checkReplicatedSettings(d, answers)
	}
	known := map[string]map[string]string{}
	var missing []string
	for _, m := range d.Members {
		a, asked := answers[m.Name]
		switch {
		case m.Role == status.RoleWitness || m.Role == status.RoleLearner: // they never become primary
		case !asked || a.Err != nil || len(a.Settings) == 0 || a.Settings[hbaFile] == "" && m.State != status.StateServing && m.State != status.StateStreaming: // no data yet
			missing = append(missing, m.Name)
		default:
			known[m.Name] = a.Settings
		}
	}
	if c := compareSettings(known); c.State != OK || len(missing) == 0 {
		return c
	}
	return unknown("settings", errors.New("those of "+strings.Join(missing, ", ")+" are not known"))
}
