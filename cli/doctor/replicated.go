// SPDX-License-Identifier: Apache-2.0

package doctor

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
)

const identFile = "pg_ident.conf"

// ConfigProblems returns what is wrong with a node's configuration, each with the way out. Each fails a doctor check.
func ConfigProblems(m status.Member) (all []string) {
	c := m.Config
	if c == nil {
		return nil
	}
	because := func(why string) string {
		if why == "" {
			return ""
		}
		return " (" + why + ")"
	}
	if names := strings.Join(c.Held, " "); names != "" {
		undo := "`pgquorum config rollback`"
		if !slices.Contains(c.Held, hbaFile) && !slices.Contains(c.Held, identFile) {
			undo += " or `pgquorum config reset " + names + "`"
		}
		all = append(all, fmt.Sprintf("it does not use the cluster's %s, with which a start or a login fails%s. Undo the change with %s, or remove the cause and try again with `pgquorum config reset --node %s %s`",
			strings.Join(c.Held, ", "), because(c.HeldWhy), undo, m.Name, names))
	}
	if c.Invalid != "" {
		all = append(all, fmt.Sprintf("Postgres would not start with its configuration files%s. Correct them, or undo the change: a node's own with `pgquorum config reset --node %s NAME`, the cluster's with `pgquorum config rollback`",
			because(c.Invalid), m.Name))
	}
	return all
}

// checkReplicatedSettings checks a cluster that replicates its configuration. There, a difference between nodes is
// what somebody asked for.
func checkReplicatedSettings(d status.Doc, answers map[string]NodeFacts) status.Check {
	var findings, current, missing, pending, notes []string
	users := map[string]map[string]string{}
	for _, m := range d.Members {
		if m.Role == status.RoleWitness {
			continue
		}
		for _, text := range ConfigProblems(m) {
			findings = append(findings, m.Name+": "+text)
		}
		if user := answers[m.Name].Settings[userVariable]; user != "" && m.Role != status.RoleLearner {
			users[m.Name] = map[string]string{userVariable: user}
		}
		if m.Config == nil || m.Config.Version < d.Config.Version {
			missing = append(missing, m.Name)
			continue
		}
		current, pending = append(current, m.Name), append(pending, m.Config.PendingRestart...)
		if m.Config.Refused != "" {
			notes = append(notes, "An edit on "+m.Name+" was taken back: see pgquorum status")
		}
	}
	if c := compareSettings(users); c.State != OK {
		findings = append(findings, c.Text)
	}
	switch {
	case len(findings) > 0:
		return trouble("settings", "%s", strings.Join(findings, "; "))
	case len(missing) > 0:
		return unknown("settings", errors.New("the current configuration is not known to be on "+strings.Join(missing, ", ")))
	}
	if slices.Sort(pending); len(pending) > 0 {
		notes = append(notes, "Pending until pgquorum restart: "+strings.Join(slices.Compact(pending), ", "))
	}
	return ok("settings", "%s", strings.Join(append([]string{describeSameness(*d.Config, current)}, notes...), ". "))
}

func describeSameness(c status.Config, nodes []string) string {
	if len(c.Differences) == 0 {
		return "the same on " + strings.Join(nodes, ", ")
	}
	var names []string
	for _, x := range c.Differences {
		names = append(names, x.Name)
	}
	return fmt.Sprintf("%s have the cluster's configuration, with values of their own for %s: see pgquorum config diff", strings.Join(nodes, ", "), strings.Join(names, ", "))
}
