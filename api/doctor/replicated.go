// SPDX-License-Identifier: Apache-2.0

package doctor

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
)

// checkReplicatedSettings checks a cluster that replicates its configuration. There, a difference between nodes is
// what somebody asked for.
func checkReplicatedSettings(d status.Doc, answers map[string]NodeFacts) status.Check {
	var current, missing, pending, notes []string
	users := map[string]map[string]string{}
	for _, m := range d.Members {
		if m.Role == status.RoleWitness {
			continue
		}
		if user := answers[m.Name].Settings[userVariable]; user != "" && m.Role != status.RoleLearner {
			users[m.Name] = map[string]string{userVariable: user}
		}
		// The configuration has numbered versions. Stale means that the node's own check of its files is out of date.
		if m.Config == nil || m.Config.Stale || m.Config.Version < d.Config.Version {
			missing = append(missing, m.Name)
			continue
		}
		current, pending = append(current, m.Name), append(pending, m.Config.PendingRestart...)
		// Refused is the last edit on that node that was undone.
		if m.Config.Refused != "" {
			notes = append(notes, "An edit on "+m.Name+" was taken back: see pgquorum status")
		}
	}
	// POSTGRES_USER is a variable of each container, so it is not replicated and must still be compared.
	if c := compareSettings(users); c.State != OK {
		return c
	}
	if len(missing) > 0 {
		return unknown("settings", errors.New("the current configuration is not known to be on "+strings.Join(missing, ", ")))
	}
	slices.Sort(pending)
	if len(pending) > 0 {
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
	return fmt.Sprintf("%s have the cluster's configuration, but some have values of their own for %s: see pgquorum config diff", strings.Join(nodes, ", "), strings.Join(names, ", "))
}
