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
	"github.com/pgquorum/pgquorum/api/verdict"
	"github.com/pgquorum/pgquorum/cluster"
)

// The checks of `pgquorum doctor` that need the whole cluster. They have two sources: the problems in the status, each
// of which fails the check that it belongs to, and each node's facts, which are the results of the checks of its own
// container, its settings and its time of day. A note is a risk that the user may have chosen, and fails nothing.
// PhaseFollowing is a standby cluster, which copies another site and has no primary.

// NodeFacts is a node's response to the request for its facts.
type NodeFacts struct {
	status.Facts
	Err          error
	Asked, Heard time.Time // when the request was sent and the response came, by this container's clock
}

// Cluster checks a cluster, given its status and the answers of its members.
func Cluster(d status.Doc, answers map[string]NodeFacts) []status.Check {
	if d.Phase == status.PhasePlain { // nothing else can be checked without a node
		return withProblems(d, status.Check{Name: "nodes"})
	}
	if d.Phase == status.PhaseFollowing {
		return append(withProblems(d, checkFollowers(d)), mergeNodeChecks(answers)...)
	}
	return slices.Concat(
		withProblems(d, ok("cluster", "%s is the primary", d.Primary)), withProblems(d, ok("nodes", "no reachable node reports a problem")),
		[]status.Check{checkLinks(d)}, mergeNodeChecks(answers),
		withProblems(d, checkClocks(d.Node, answers)), withProblems(d, checkVersions(d)), withProblems(d, checkSettings(d, answers)), noteBackups(d), noteMachine(d))
}

func noteMachine(d status.Doc) []status.Check {
	text := verdict.SharedMachine(d)
	if text == "" {
		return nil
	}
	if slices.Contains(d.Risks, status.RiskLocalBackups) {
		text += ", and the backups are on its disk"
	}
	return []status.Check{{Name: "machine", State: Note, Text: text + ": " + verdict.NextStep(d)}}
}

func noteBackups(d status.Doc) []status.Check {
	if !slices.Contains(d.Risks, status.RiskNoBackups) {
		return nil
	}
	return []status.Check{{Name: "backups", State: Note, Text: verdict.Of(d).Backups}}
}

// checkOf names the check that a problem fails.
func checkOf(p cluster.Problem) string {
	switch {
	case p.Code == cluster.ProblemConfigHeld || p.Code == cluster.ProblemConfigInvalid:
		return "settings"
	case p.Code == cluster.ProblemUpdate || p.Code == cluster.ProblemImageDiffers:
		return "versions"
	case p.Code == cluster.ProblemClock:
		return "clocks"
	case p.Node != "" || p.Code == cluster.ProblemBackupPartial:
		return "nodes"
	}
	return "cluster"
}

// withProblems fails a check once for each problem of the status that belongs to it.
func withProblems(d status.Doc, c status.Check) (all []status.Check) {
	problems := slices.DeleteFunc(slices.Clone(d.Problems), func(p cluster.Problem) bool {
		return checkOf(p) != c.Name && d.Phase != status.PhaseFollowing // which has only one check
	})
	for _, p := range problems.On("") {
		text := fmt.Sprintf("%s: %s [%s]", verdict.Alarms[p.Code], p, p.Code)
		all = append(all, trouble(c.Name, "%s", strings.TrimPrefix(text, ": ")))
	}
	for _, cause := range verdict.Causes(problems) {
		all = append(all, trouble(c.Name, "%s%s [%s]", cause.Label(), cause.Problem, cause.Problem.Code))
	}
	if len(all) == 0 || c.State == Trouble { // beside problems, the check itself is shown only if it has failed too
		all = append(all, c)
	}
	return all
}

// checkFollowers checks that all nodes of a standby cluster stream.
func checkFollowers(d status.Doc) status.Check {
	for _, f := range d.Followers {
		if f.State != string(cluster.FollowStreaming) {
			return trouble("cluster", "%s of this standby cluster is %s: %s", f.Name, f.State, cmp.Or(f.Task, "see pgquorum status"))
		}
	}
	return ok("cluster", "a standby cluster, with %d nodes that stream", len(d.Followers))
}

// NoPrimary explains why there is no primary, with the remedy if one is known.
func NoPrimary(d status.Doc) string { return d.WhyNoPrimary() }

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

// checkClocks compares the nodes' clocks with this one. A node has read its clock between Asked and Heard, so only a
// time outside of that span counts, and a slow answer is never taken for skew.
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

// checkVersions checks that every node has compared its image with its data.
func checkVersions(d status.Doc) status.Check {
	var silent, unchecked []string
	for _, m := range d.Members {
		if m.NotCompared != "" {
			unchecked = append(unchecked, m.Name+": "+m.NotCompared)
		}
		if m.Role != status.RoleWitness && m.State != status.StateServing && m.State != status.StateStreaming {
			silent = append(silent, m.Name)
		}
	}
	switch {
	case len(silent) > 0:
		return unknown("versions", fmt.Errorf("no Postgres is serving or streaming on %s", strings.Join(silent, ", ")))
	case len(unchecked) > 0:
		return status.Check{Name: "versions", State: Unknown, Text: strings.Join(unchecked, "; ")}
	}
	return ok("versions", "collation and extension versions match the data")
}

// checkSettings checks that a failover would not change the settings. Until the cluster replicates its configuration,
// which needs a recent version on all nodes, it compares what each node has read from its own files.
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
		case !asked || a.Err != nil || len(a.Settings) == 0 || (a.Settings[hbaFile] == "" && m.State != status.StateServing && m.State != status.StateStreaming): // no data yet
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
