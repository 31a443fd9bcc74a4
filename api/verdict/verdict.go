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

// The status document has many fields, but a person first wants to know whether all is well. Of reduces it to a
// headline, a few short answers, and a list of findings. The worst finding decides the headline, and a warning yields
// to planned work.
//
// A cluster is redundant if it can lose any one node. A risk is something that the user has chosen to do without, such
// as backups. PhaseFollowing is a standby cluster, which copies another site and has no primary. Doc.Forming says what
// a node waits for before it is part of a cluster that serves.

// Level is how much attention something needs.
type Level string

// The levels. The last three are the severities of problems.
const (
	Healthy  Level = "healthy"
	Planned  Level = "planned"
	Warning  Level = "warning"
	Error    Level = "error"
	Critical Level = "critical"
)

func (l Level) rank() int {
	return slices.Index([]Level{Healthy, Planned, Warning, Error, Critical}, l)
}

// Verdict is the top of the status. Its texts are for people, and may change.
type Verdict struct {
	Level     Level     `json:"level"` // healthy, planned, warning, error or critical.
	Headline  string    `json:"headline"`
	Primary   string    `json:"primary"`
	Redundant string    `json:"redundant,omitempty"` // Absent outside a cluster.
	Backups   string    `json:"backups,omitempty"`   // Likewise.
	Checksums string    `json:"checksums,omitempty"` // Absent unless they are off.
	NextStep  string    `json:"next_step,omitempty"` // How to survive more. Absent unless all data is on one machine, and while something is more urgent.
	Findings  []Finding `json:"findings,omitempty"`  // The worst comes first.
}

// Of judges a status.
func Of(d status.Doc) Verdict {
	v := Verdict{Primary: describePrimary(d), Findings: findings(d)}
	switch {
	case d.Phase == status.PhaseFollowing:
		v.Redundant, v.Backups = describeFollowers(d), "none are taken here before the promotion"
	case d.Cluster != "" && d.Forming == "":
		v.Redundant, v.Backups = describeRedundancy(d), describeBackups(d)
	}
	if slices.Contains(d.Risks, status.RiskNoChecksums) {
		v.Checksums = "off, so most damage to the data would go unnoticed"
	}
	level, predicate := judge(d, v.Findings)
	v.Level, v.Headline = level, cmp.Or(d.Name, d.ClusterName, "pgquorum")+" "+predicate
	if d.Primary != "" && level.rank() <= Warning.rank() {
		v.NextStep = NextStep(d)
	}
	return v
}

var plannedWords = map[string]string{
	string(cluster.CauseSwitchover):  "is switching over",
	string(cluster.OpRestart):        "is restarting its nodes in turn",
	string(cluster.CauseUpgrade):     "is being upgraded",
	string(cluster.CauseUndo):        "is undoing an upgrade",
	string(cluster.CauseRestore):     "is being restored",
	string(cluster.CauseUndoRestore): "is undoing a restore",
}

// judge returns the headline without the cluster's name.
func judge(d status.Doc, all []Finding) (Level, string) {
	worst := Finding{Level: Healthy}
	if len(all) > 0 {
		worst = all[0]
	}
	if len(all) > 1 {
		worst.gist += fmt.Sprintf(" (and %d more)", len(all)-1)
	}
	switch {
	case d.Phase == status.PhaseRemoved:
		return Error, "no longer includes this node, " + d.Node // its name may have gone to another
	case d.Phase == status.PhasePlain:
		return Error, "needs attention: no backups are taken"
	case d.Phase == status.PhaseWaiting:
		return Error, "needs attention: " + d.Node + " is not in service"
	case worst.Code == cluster.ProblemNoPrimary:
		return Critical, "accepts no writes, as far as " + d.Node + " knows"
	case worst.Level.rank() > Warning.rank():
		return worst.Level, "needs attention: " + worst.gist
	case forming(d):
		return Warning, "is not ready yet on " + d.Node
	case d.Planned != "":
		return Planned, cmp.Or(plannedWords[d.Planned], "is carrying out a command")
	case len(d.Problems.With(cluster.ProblemGatewayAway)) > 0: // it does not "work" for clients
		return Warning, "has no gateway at the moment"
	case worst.Level == Warning:
		return Warning, "works, with a warning: " + worst.gist
	case d.Phase == status.PhaseFollowing:
		return Healthy, "is a healthy standby cluster"
	}
	return Healthy, "is healthy"
}

// forming reports whether the node has yet to be part of a cluster that serves. The line about the primary says why.
func forming(d status.Doc) bool {
	return d.Phase == status.PhaseForming || (d.Forming != "" && d.Phase != status.PhaseFollowing)
}

// SingleNode reports whether the cluster is meant to have one voting node, and so never becomes redundant.
func SingleNode(d status.Doc) bool {
	return !d.OneCopy && !slices.ContainsFunc(d.Members, func(m status.Member) bool { return m.Name != d.Primary && !readReplica(m) })
}

func readReplica(m status.Member) bool { return m.Role == status.RoleLearner && !m.Joining }

// firstClause shortens a problem for the headline. What is shorter than a clause is a topic, as in "backups: ".
func firstClause(text string) string {
	const shortest = 16
	for i := shortest; i < len(text); i++ {
		for _, mark := range []string{". ", ": ", "; ", " (", ", ", "\n"} {
			if strings.HasPrefix(text[i:], mark) {
				return text[:i]
			}
		}
	}
	return text
}
