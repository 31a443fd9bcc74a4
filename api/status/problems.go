// SPDX-License-Identifier: Apache-2.0

package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// SetProblems fills in Problems with those that were reported and those that follow from the other fields, and derives
// each node's key "trouble" from them. That is for scripts: our own code reads Problems.
func (d *Doc) SetProblems(reported cluster.Problems) {
	d.Problems = append(append(cluster.Problems{}, d.clusterProblems()...), reported...)
	add := func(node string, l cluster.Problems) {
		for _, p := range l {
			p.Node = cluster.NodeName(node)
			d.Problems = append(d.Problems, p)
		}
	}
	for _, m := range d.Members {
		add(m.Name, slices.Concat(configProblems(m), memberProblems(m)))
	}
	for _, f := range d.Followers {
		add(f.Name, followerProblems(f))
	}
	slices.SortStableFunc(d.Problems, func(a, b cluster.Problem) int { return cmp.Compare(a.Node, b.Node) })
	d.deriveTrouble()
}

func (d *Doc) deriveTrouble() {
	for i, m := range d.Members {
		d.Members[i].Trouble = d.ProblemsOn(m.Name).Trouble().String()
	}
	for i, f := range d.Followers {
		d.Followers[i].Trouble = d.FollowFailure(f.Name).Trouble().String()
	}
}

// ProblemsOn returns the problems of a node.
func (d Doc) ProblemsOn(node string) cluster.Problems { return d.Problems.On(cluster.NodeName(node)) }

// FollowFailure returns the problem that keeps a node of a standby cluster from following its source, if there is one.
func (d Doc) FollowFailure(node string) cluster.Problems {
	return d.ProblemsOn(node).With(cluster.ProblemFollowFailing)
}

// Troubled reports whether a member has a serious problem.
func (d Doc) Troubled() bool {
	return slices.ContainsFunc(d.Members, func(m Member) bool { return d.ProblemsOn(m.Name).Serious() })
}

// WhyNoPrimary explains why there is no primary, with the remedy if one is known.
func (d Doc) WhyNoPrimary() string {
	if d.Phase == PhaseForming && d.Forming == "" {
		return "none known to this node, which is waiting to join the cluster. Try another node"
	}
	// WayOut is a command that would help, Lacking why there is no majority, and Forming how far the bootstrap is.
	return cmp.Or(d.WayOut, d.Lacking, d.Forming, "none accepts clients yet. See `pgquorum status --verbose` for what the cluster waits for, and docs/guides/troubleshooting.md#writes-have-stopped for what to do")
}

func (d *Doc) count(roles ...string) int {
	return len(slices.DeleteFunc(slices.Clone(d.Members), func(m Member) bool { return !slices.Contains(roles, m.Role) }))
}

func (d *Doc) clusterProblems() (l cluster.Problems) {
	if d.Phase == PhasePlain {
		const summary = "Postgres runs without pgquorum, so no backups are taken: "
		return cluster.Problems{{Code: cluster.ProblemPlain, Severity: cluster.SeverityError, Node: cluster.NodeName(d.Node), Summary: summary + d.Forming}}
	}
	// A standby cluster follows another site, and has no primary by design.
	if d.Primary == "" && d.Phase != PhaseFollowing {
		l.Add(cluster.ProblemNoPrimary, cluster.SeverityCritical, "there is no primary: "+d.WhyNoPrimary(), "")
	}
	if d.Waits != nil {
		l.Add(cluster.ProblemCommitsWait, cluster.SeverityCritical, "commits wait: "+d.Waits.Why, "")
	}
	if d.Paused {
		l.Add(cluster.ProblemPaused, cluster.SeverityWarning, cmp.Or(d.WayOut, "automatic failover is off until `pgquorum resume`"), "")
		l.Advise(cluster.ProblemPaused, "pgquorum resume")
	}
	l.Add(cluster.ProblemReadOnly, cluster.SeverityCritical, d.Refuses, "")
	if d.OneCopy && d.count(RoleStandby, RoleLearner) == 0 {
		l.Add(cluster.ProblemOneCopy, cluster.SeverityError, "only one node has the data, which is lost if its disk fails", "Start the lost nodes, and move aside any volume that they still have")
	} else if d.OneCopy {
		l.Add(cluster.ProblemOneCopy, cluster.SeverityError, "the last commits may be on one node only, and are lost if its disk fails", "This ends when another node is in sync")
	}
	if d.Primary != "" && !d.Redundant && len(d.Members) > 1 {
		severity := cluster.SeverityError
		if len(d.Members)-d.count(RoleLearner) < 3 { // it cannot be
			severity = cluster.SeverityWarning
		}
		verdict := "not redundant"
		if d.Redundancy == "unknown" {
			verdict = "not known to be redundant"
		}
		l.Add(cluster.ProblemNotRedundant, severity, d.Primary+" is the primary, but the cluster is "+verdict+d.absentMachines(), "pgquorum status shows why")
	}
	if d.Update != "" {
		l.Add(cluster.ProblemUpdate, cluster.SeverityWarning, "the update is "+d.Update, "start every node with the same image")
	}
	if d.Backups != nil {
		l.Add(cluster.ProblemBackupPartial, cluster.SeverityWarning, d.Backups.Lacking, "")
	}
	return l
}

// absentMachines continues a sentence with the unreachable nodes whose machines are known.
func (d *Doc) absentMachines() (text string) {
	for _, m := range d.Members {
		if m.State == StateUnreachable && m.Machine != "" {
			text += "; " + m.WithMachine() + " is unreachable"
		}
	}
	return text
}

func memberProblems(m Member) (l cluster.Problems) {
	if m.DiskLeft != "" {
		l.Add("disk_low", cluster.SeverityWarning, m.DiskLeft+" of disk space left", "free some, or enlarge the volume")
	}
	for _, text := range m.NotCopied {
		l = append(l, cluster.Problem{Code: cluster.ProblemNotReplicated, Severity: cluster.SeverityWarning, Summary: "some data is not replicated", Detail: text})
	}
	for _, text := range m.Differs {
		l = append(l, cluster.Problem{Code: cluster.ProblemImageDiffers, Severity: cluster.SeverityWarning, Summary: "the image does not match the data", Detail: text})
	}
	return l
}

func configProblems(m Member) (l cluster.Problems) {
	c := m.Config
	if c == nil {
		return nil
	}
	// Held names the settings and files of the cluster's configuration that this node holds back.
	if names := strings.Join(c.Held, " "); names != "" {
		undo, command := "`pgquorum config rollback`", "" // that undoes the last change, which may be another one
		if !slices.Contains(c.Held, string(cluster.FileHBA)) && !slices.Contains(c.Held, string(cluster.FileIdent)) {
			command = "pgquorum config reset " + names
			undo += " or `" + command + "`"
		}
		l = append(l, cluster.Problem{
			Code: cluster.ProblemConfigHeld, Severity: cluster.SeverityError, Detail: c.HeldWhy, Command: command,
			Summary: "it does not use the cluster's " + strings.Join(c.Held, ", ") + ", with which a start or a login fails",
			Remedy:  fmt.Sprintf("Undo the change with %s, or remove the cause and try again with `pgquorum config reset --node %s %s`", undo, m.Name, names),
		})
	}
	if c.Invalid != "" {
		l = append(l, cluster.Problem{
			Code: cluster.ProblemConfigInvalid, Severity: cluster.SeverityError, Detail: c.Invalid,
			Summary: "Postgres would not start with its configuration files",
			Remedy:  "Correct them, or undo the change: a node's own with `pgquorum config reset --node " + m.Name + " NAME`, the cluster's with `pgquorum config rollback`",
		})
	}
	return l
}

func followerProblems(f Follower) (l cluster.Problems) {
	if f.State == string(cluster.FollowUnreachable) {
		l.Add("follower_unreachable", cluster.SeverityError, "this node of the standby cluster is unreachable", "start it, or fix the network")
	}
	return append(l, configProblems(Member{Name: f.Name, Config: f.Config})...)
}
