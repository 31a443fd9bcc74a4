// SPDX-License-Identifier: Apache-2.0

package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

// One failure raises several problems: a lost node is unreachable, and the cluster is not redundant, or has no primary.
// For people, this file makes one finding of each cause, and leaves out what only follows from another finding, from
// planned work or from a bootstrap.
//
// Doc.Lacking says which nodes are missing for a quorum, and Doc.WayOut what the cluster waits for an operator to do.
// The first sentence of either is the cause, and the rest the remedy.

// Finding is a problem as people read it: label, text and remedy make one paragraph.
type Finding struct {
	Level  Level               `json:"level"`
	Label  string              `json:"label,omitempty"`
	Text   string              `json:"text"`
	Remedy string              `json:"remedy,omitempty"`
	Code   cluster.ProblemCode `json:"code,omitempty"` // Absent if it is not among the problems of /status.

	gist string // for the headline
}

// outagePrefix begins the text of a finding with the code no_primary.
const outagePrefix = "there is no primary: "

// Reason is the label and the text, for a reader who knows that there is no primary.
func (f Finding) Reason() string { return strings.TrimPrefix(f.Label+f.Text, outagePrefix) }

// Alarms are the labels of some problems of the whole cluster.
var Alarms = map[cluster.ProblemCode]string{cluster.ProblemPaused: "PAUSED", cluster.ProblemReadOnly: "READ ONLY", cluster.ProblemOneCopy: "ONE COPY"}

// findings lists the worst first, and otherwise causes before their effects.
func findings(d status.Doc) []Finding {
	if d.Phase == status.PhaseRemoved {
		return []Finding{{Level: Error, Label: "REMOVED: ", Text: d.Forming}}
	}
	outage, causes := noPrimary(d), Causes(d.Problems)
	i := slices.IndexFunc(causes, func(c Cause) bool { return c.stopsEveryCandidate(d) })
	// If Postgres fails on every node that could be elected, and no other reason is known, that is the outage.
	if outage != nil && i >= 0 && d.WayOut == "" && d.Lacking == "" {
		outage = []Finding{causes[i].asOutage()}
		causes = slices.Delete(causes, i, i+1)
	}
	absent := absentNodes(d)
	if outage != nil && d.Lacking != "" && absent != nil { // their absence is the outage, whose text says which to start
		outage[0], absent = withAbsentNodes(outage[0], absent), nil
	}
	all := slices.Concat(outage, absent, nodeFindings(d, causes), busyNodes(d))
	for _, p := range d.Problems.On("") {
		if f, shown := clusterFinding(d, p, all); shown {
			all = append(all, f)
		}
	}
	slices.SortStableFunc(all, func(a, b Finding) int { return cmp.Compare(b.Level.rank(), a.Level.rank()) })
	return all
}

// withAbsentNodes begins the remedy of an outage with what is known about each node that is missing.
func withAbsentNodes(outage Finding, absent []Finding) Finding {
	var reasons []string
	for _, f := range absent {
		reasons = append(reasons, f.Label+f.Text)
	}
	outage.Remedy = strings.TrimSpace(strings.Join(reasons, "; ") + ". " + outage.Remedy)
	return outage
}

func newFinding(p cluster.Problem) Finding {
	text := strings.TrimSpace(strings.TrimSuffix(p.String(), p.Remedy))
	return Finding{Level: Level(p.Severity), Text: text, Remedy: p.Remedy, Code: p.Code, gist: firstClause(p.Summary)}
}

// goesAsPlanned reports whether planned work explains a lack of a primary or of standbys.
func goesAsPlanned(d status.Doc) bool {
	lost := slices.ContainsFunc(nodes(d), func(m status.Member) bool { return m.State == status.StateUnreachable && !readReplica(m) })
	return d.Planned != "" && d.Lacking == "" && !lost
}

func noPrimary(d status.Doc) []Finding {
	if len(d.Problems.With(cluster.ProblemNoPrimary)) == 0 || forming(d) || goesAsPlanned(d) {
		return nil
	}
	const waits = "none accepts clients yet. A failover takes seconds. If this lasts, `pgquorum status --verbose` on %s shows what the cluster waits for"
	cause, remedy, _ := strings.Cut(cmp.Or(d.WayOut, d.Lacking, fmt.Sprintf(waits, cmp.Or(d.Leader, "another node"))), ". ")
	return []Finding{newFinding(cluster.Problem{
		Code: cluster.ProblemNoPrimary, Severity: cluster.SeverityCritical, Summary: outagePrefix + cause, Remedy: remedy,
	})}
}

// clusterFinding words a problem of the whole cluster, unless the other findings say the same.
func clusterFinding(d status.Doc, p cluster.Problem, others []Finding) (f Finding, shown bool) {
	f = newFinding(p)
	if alarm := Alarms[p.Code]; alarm != "" {
		f.Label = alarm + ": "
	}
	switch {
	case p.Code == cluster.ProblemNoPrimary: // noPrimary words it
		return f, false
	case p.Code == cluster.ProblemNotRedundant:
		explained := slices.ContainsFunc(others, func(o Finding) bool { return o.Code == p.Code || o.Level.rank() > Warning.rank() })
		f.Level, f.gist = Warning, "it is not redundant"
		f.Text = "the cluster is not redundant: " + WhyNotRedundant(d) + "."
		f.Remedy = "Stop no node until `pgquorum status --wait` returns"
		return f, !explained && !goesAsPlanned(d) && !SingleNode(d)
	case p.Code == cluster.ProblemPaused:
		f.Text = "automatic failover is off until `pgquorum resume`" // noPrimary has the rest
	case p.Code == cluster.ProblemOneCopy && goesAsPlanned(d):
		f.Level = Warning
	case p.Code == cluster.ProblemCommitsWait && d.Waits != nil:
		f.Text = fmt.Sprintf("commits WAIT for %d s now: %s.", d.Waits.MS/1000, d.Waits.Why)
		f.Remedy = "Start the standbys or, if they run, check their disks"
	}
	return f, true
}

// nodeFindings words what the nodes report.
func nodeFindings(d status.Doc, causes []Cause) (all []Finding) {
	for _, c := range causes {
		p, label := c.Problem, c.Label()
		if p.Code == cluster.ProblemBackupNone && backupsFail(d) { // there may be some that it cannot see
			continue
		}
		switch {
		case p.Remedy != "":
		case isBackupFailure(p):
			p.Remedy = "Remove the cause, and check the result with `pgquorum backup --wait`"
		case p.Code == cluster.ProblemFollowFailing:
			p.Remedy = "Remove the cause: the node tries again by itself"
		}
		f := newFinding(p)
		f.Label = label
		f.gist = f.Label + f.gist
		if p.Serious() {
			f.Label += "TROUBLE: "
		}
		all = append(all, f)
	}
	return all
}

// absentNodes names the members that cannot report for themselves.
func absentNodes(d status.Doc) (all []Finding) {
	// A link is a connection between two nodes. LinkRefused means that one was refused, so that node is not simply
	// down.
	refusedByAll := !slices.ContainsFunc(nodes(d), func(m status.Member) bool { return m.Name != d.Node && !m.LinkRefused })
	if refusedByAll && d.Lacking != "" {
		return nil // noPrimary says why
	}
	for _, m := range nodes(d) {
		if m.State != status.StateUnreachable || d.Phase == status.PhaseFollowing {
			continue
		}
		all = append(all, absentNode(d, m))
	}
	return all
}

func absentNode(d status.Doc, m status.Member) Finding {
	f := Finding{Level: Error, Label: m.WithMachine() + ": ", Text: m.WhyNot, gist: m.WithMachine() + " is unreachable"}
	if m.UnreachableS > 0 {
		f.gist = m.WithMachine() + " has been unreachable for " + formatSeconds(m.UnreachableS)
	}
	if forming(d) {
		f.Level = Warning
	}
	const start, risk = "Start its container or, if it runs, read its log and check the network", "Until then, the loss of another node may stop writes"
	costsRedundancy := d.Primary != "" && !d.Redundant && !readReplica(m)
	if costsRedundancy { // with this code, clusterFinding does not report the lack of redundancy again
		f.Code = cluster.ProblemNotRedundant
	}
	repair := start
	if d.ReplaceCommand != "" {
		repair += ". If its machine is lost, replace it with `" + d.ReplaceCommand + "`"
	} else if costsRedundancy {
		repair += ". If its disk is lost, start it with an empty volume"
	}
	switch {
	case m.LinkRefused && costsRedundancy: // the reason for a refusal has its remedy
		f.Remedy = risk
	case m.LinkRefused:
	case costsRedundancy:
		f.Remedy = repair + ". " + risk
	default:
		f.Remedy = repair
	}
	return f
}

// busyNodes names the nodes that report no problem, but do not replicate yet.
func busyNodes(d status.Doc) (all []Finding) {
	add := func(name, state string, code cluster.ProblemCode) {
		doing := busyWords[state]
		if doing == "" || d.ProblemsOn(name).Serious() {
			return
		}
		all = append(all, Finding{
			Level: Warning, Text: name + " " + doing + ".", gist: name + " " + doing, Code: code,
			Remedy: "`pgquorum status --wait` follows its progress. If there is none, read its log",
		})
	}
	for _, f := range d.Followers {
		add(f.Name, f.State, "")
	}
	if d.Primary == "" || goesAsPlanned(d) {
		return all
	}
	for _, m := range nodes(d) {
		code := cluster.ProblemNotRedundant
		if d.Redundant {
			code = ""
		}
		add(m.Name, m.State, code)
	}
	return all
}

var busyWords = map[string]string{
	status.StateCatchingUp: "is catching up", status.StateCloning: "is cloning", status.StateRewinding: "is rewinding",
	status.StateStarting: "is starting", status.StateStopping: "is stopping", status.StatePromoting: "is being promoted",
	status.StateWaiting: "does not replicate yet", status.StateDown: "does not run Postgres",
	status.StateFenced: "gets no WAL", string(cluster.FollowDetached): "gets no WAL",
}

func formatSeconds(s int64) string {
	switch {
	case s < 120:
		return fmt.Sprintf("%d s", s)
	case s < 2*3600:
		return fmt.Sprintf("%d min", s/60)
	}
	return fmt.Sprintf("%d h", s/3600)
}
