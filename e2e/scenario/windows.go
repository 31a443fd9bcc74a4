// SPDX-License-Identifier: Apache-2.0

package scenario

import (
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
)

// windows are the protocol windows in which a step can be triggered, recognised from a node's status.
var windows = map[string]func(*status.Doc) bool{
	"electing": func(d *status.Doc) bool { return d.Phase == "electing" },
	"elected":  func(d *status.Doc) bool { return d.Phase == "promoting" },
	"promoted": func(d *status.Doc) bool { return anyMemberIn(d, status.StateAdmitting) },
	"changing": func(d *status.Doc) bool { return d.Durability.Pending != nil },
	"stopping": func(d *status.Doc) bool {
		return slices.ContainsFunc(d.Members, func(m status.Member) bool { return strings.HasPrefix(m.Task, "handover") })
	},
	"rewinding": func(d *status.Doc) bool { return anyMemberIn(d, status.StateRewinding) },
	"cloning":   func(d *status.Doc) bool { return anyMemberIn(d, status.StateCloning) },
}

func anyMemberIn(d *status.Doc, state string) bool {
	return slices.ContainsFunc(d.Members, func(m status.Member) bool { return m.State == state })
}

// InWindow reports whether a node's status shows the window named in `at MOMENT STEP`.
func InWindow(moment string, d *status.Doc) bool { return windows[moment](d) }
