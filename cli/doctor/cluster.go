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

// Answer is what a node said when it was asked for its facts.
type Answer struct {
	status.Facts
	Err          error
	Asked, Heard time.Time
}

// Cluster checks a cluster, given its status and the answers of its members.
func Cluster(d status.Doc, answers map[string]Answer) []status.Check {
	checks := []status.Check{service(d), members(d), links(d)}
	checks = append(checks, together(answers)...)
	return append(checks, clocks(d.Node, answers), versions(d), settings(d, answers))
}

// Alarm is a state of the whole cluster that needs somebody.
type Alarm struct{ Name, Text string }

// Alarms are the states that `pgquorum status` shows in capitals. For doctor each is trouble.
func Alarms(d status.Doc) (all []Alarm) {
	if d.Paused {
		all = append(all, Alarm{"PAUSED", cmp.Or(d.WayOut, "automatic failover is off until `pgquorum resume`")})
	}
	if d.Refuses != "" {
		all = append(all, Alarm{"READ ONLY", d.Refuses})
	}
	if d.OneCopy {
		text := "the last commits may be on no other node: if its disk is lost, so are they. It ends when another node is in sync"
		if !slices.ContainsFunc(d.Members, func(m status.Member) bool { return m.Role == status.RoleStandby || m.Role == status.RoleLearner }) {
			text = "no other node has the data: if its disk is lost, so are they. Start the lost nodes with empty volumes"
		}
		all = append(all, Alarm{"ONE COPY", text})
	}
	return all
}

const troublePrefix = "TROUBLE: "

// Needs are the sentences of `pgquorum status` about a node that ask for an operator. For doctor each is trouble.
func Needs(m status.Member) (all []string) {
	if m.Trouble != "" {
		all = append(all, troublePrefix+m.Trouble)
	}
	if m.DiskLeft != "" {
		all = append(all, m.DiskLeft+" of its disk are free: make room, or give it more")
	}
	return append(all, m.NotCopied...)
}

// service: clients are served, and one node may be lost.
func service(d status.Doc) status.Check {
	const name = "cluster"
	if d.Primary == "" {
		return trouble(name, "there is no primary: %s", NoPrimary(d))
	}
	var texts []string
	if d.Waits != nil {
		texts = append(texts, "commits wait: "+d.Waits.Why)
	}
	for _, a := range Alarms(d) {
		texts = append(texts, a.Name+": "+a.Text)
	}
	switch {
	case len(texts) > 0:
		return trouble(name, "%s", strings.Join(texts, ". "))
	case !d.Redundant && len(d.Members) > 1:
		return trouble(name, "%s is the primary, but the cluster is not redundant: pgquorum status says why", d.Primary)
	}
	return ok(name, "%s is the primary", d.Primary)
}

// NoPrimary says why there is no primary, and the way out if one is known.
func NoPrimary(d status.Doc) string {
	if d.Phase == status.PhaseForming && d.Forming == "" {
		return "none that this node knows of, because it waits to be let into the cluster. Ask another node"
	}
	return cmp.Or(d.WayOut, d.Lacking, d.Forming, "none lets clients in yet. `pgquorum status` says what the cluster waits for, and docs/runbook.md what to do")
}

// members have no trouble that they know of.
func members(d status.Doc) status.Check {
	var texts []string
	if d.Backups != nil && d.Backups.Lacking != "" {
		texts = append(texts, d.Backups.Lacking)
	}
	for _, m := range d.Members {
		for _, text := range Needs(m) {
			texts = append(texts, m.Name+": "+strings.TrimPrefix(text, troublePrefix))
		}
	}
	if len(texts) > 0 {
		return trouble("nodes", "%s", strings.Join(texts, "; "))
	}
	return ok("nodes", "none complains")
}

// links: this node finds every other one under its name, on the port for the nodes.
func links(d status.Doc) status.Check {
	var texts []string
	for _, m := range d.Members {
		if m.State == status.StateUnreachable {
			texts = append(texts, m.Name+": "+m.WhyNot)
		}
	}
	if len(texts) > 0 {
		return trouble("names", "%s hears nothing from %s", d.Node, strings.Join(texts, "; "))
	}
	return ok("names", "%s hears every other node under its name", d.Node)
}

// together puts the nodes' own checks side by side. Nodes that say the same share a line.
func together(answers map[string]Answer) []status.Check {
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

// apart is how far clocks may be apart. Leases do not depend on them, but now() and the times of logs do.
const apart = time.Second

func clocks(self string, answers map[string]Answer) status.Check {
	var off, heard []string
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		a := answers[node]
		if a.Err != nil || node == self {
			continue
		}
		heard = append(heard, node)
		at := time.UnixMilli(a.At)
		if ahead := at.Sub(a.Heard); ahead > apart {
			off = append(off, fmt.Sprintf("%s is %s ahead", node, ahead.Round(time.Second)))
		}
		if behind := a.Asked.Sub(at); behind > apart {
			off = append(off, fmt.Sprintf("%s is %s behind", node, behind.Round(time.Second)))
		}
	}
	switch {
	case len(off) > 0:
		return trouble("clocks", "compared with %s, %s: set the clocks of the machines by NTP, or now() jumps when the primary changes", self, strings.Join(off, ", "))
	case len(heard) == 0 && len(answers) > 1:
		return unknown("clocks", errors.New("no other node answers"))
	}
	return ok("clocks", "less than a second apart")
}

// versions: all nodes have the same program, and the image that their data were made with.
func versions(d status.Doc) status.Check {
	var texts, silent, blind []string
	if d.Update != "" {
		texts = append(texts, "the update is "+d.Update+": start every node with the same image")
	}
	for _, m := range d.Members {
		for _, text := range m.Differs {
			texts = append(texts, m.Name+": "+text)
		}
		for _, text := range m.Advice {
			if strings.HasPrefix(text, cluster.NotCompared) {
				blind = append(blind, m.Name+": "+text)
			}
		}
		if m.Role != status.RoleWitness && m.State != status.StateServing && m.State != status.StateStreaming {
			silent = append(silent, m.Name)
		}
	}
	switch {
	case len(texts) > 0:
		return trouble("versions", "%s", strings.Join(texts, "; "))
	case len(silent) > 0:
		return unknown("versions", fmt.Errorf("%s neither serves nor streams", strings.Join(silent, ", ")))
	case len(blind) > 0:
		return status.Check{Name: "versions", State: Unknown, Text: strings.Join(blind, "; ")}
	}
	return ok("versions", "collations and extensions are those that the data were made with")
}

func settings(d status.Doc, answers map[string]Answer) status.Check {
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
	if c := compare(known); c.State != OK || len(missing) == 0 {
		return c
	}
	return unknown("settings", errors.New("those of "+strings.Join(missing, ", ")+" are not known"))
}
