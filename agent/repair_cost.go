// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// switchoverCost is what a damaged primary would give up by a switchover. Only an operator can weigh that against the damage
// (PROTOCOL 24.5.a).
type switchoverCost struct {
	slots    bool // logical slots that no undamaged standby has
	unlogged bool
	indexes  bool // of an extension, which standbys lack
}

// objection returns why the switchover is left to an operator, with the command, or "".
func (c switchoverCost) objection(rejoin cluster.Rejoin) (why, command string) {
	var losses []string
	command = "pgquorum switchover"
	if c.slots {
		losses, command = append(losses, "lose logical slots"), command+" --may-lose-slots"
	}
	if c.unlogged {
		losses = append(losses, "reset unlogged tables and sequences")
	}
	if c.indexes {
		losses = append(losses, "lose any indexes that standbys lack")
	}
	switch {
	case len(losses) > 0:
		return "A switchover would " + strings.Join(losses, ", and ") + ", so nothing is changed. To accept that, run `" + command + "`", command
	case rejoin.NoClone && rejoin.NoRewind:
		return "PGQUORUM_REJOIN is manual, so nothing is changed. To leave the damaged copy, run `" + command + "`", command
	}
	return "", ""
}

// withReindex adds the cure for damaged indexes to a problem. The statements name relations, so they belong to its Detail.
func withReindex(p cluster.Problem, damage cluster.Pages) cluster.Problem {
	var statements []string
	onlyIndexes := true
	for _, page := range damage {
		statement := "`REINDEX INDEX " + page.Index + "`"
		if page.Database != "" {
			statement += fmt.Sprintf(" in database %q", page.Database)
		}
		if page.Index == "" {
			onlyIndexes = false
		} else if !slices.Contains(statements, statement) {
			statements = append(statements, statement)
		}
	}
	if len(statements) > 0 {
		p.Detail += "; run " + strings.Join(statements, ", ")
	}
	if onlyIndexes {
		p.Remedy, p.Command = "REINDEX on the primary repairs that without loss. "+p.Remedy, "" // no program is to take the costly way
	}
	return p
}
