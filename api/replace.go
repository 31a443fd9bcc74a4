// SPDX-License-Identifier: Apache-2.0

package api

import (
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/internal/shellword"
)

// replaceCommand returns the command that replaces the machines of a spread project's unreachable nodes, or "". A witness comes
// last, because the script refuses one in the first place.
func replaceCommand(script string, members []status.Member) string {
	var data, witnesses []string
	away := 0
	for _, m := range members {
		address := m.Machine
		switch {
		case m.Role == status.RoleUnknown && !m.Linked: // a name in a list from before its machine was removed
			continue
		case m.State == status.StateUnreachable:
			away++
			address = strings.TrimSuffix("NEW_ADDRESS_"+strconv.Itoa(away), "_1")
		case address == "": // an older release
			address = "ADDRESS_OF_" + strings.ToUpper(m.Name)
		}
		if m.Role == status.RoleWitness {
			witnesses = append(witnesses, address)
		} else {
			data = append(data, address)
		}
	}
	if script == "" || away == 0 {
		return ""
	}
	return shellword.Quote(script) + " --hosts " + strings.Join(slices.Concat(data, witnesses), ",")
}
