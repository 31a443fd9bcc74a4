// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
)

// The progress that `pgquorum status --wait` prints while a cluster starts. The obstacle is the exact reason why the
// wait goes on. In the status, Forming is what a bootstrap waits for, Lacking
// the nodes that are missing for a quorum, and WayOut what an operator has to do.

// stepPatience is how long a step of a start may last before its exact obstacle is shown.
const stepPatience = 30 * time.Second

// startSteps words a start as a few steps. Every good one passes through states that read like failures, such as "down".
type startSteps struct {
	step  string
	since time.Time
}

// describe returns the current step, or the obstacle if something is wrong or the step is stuck.
func (s *startSteps) describe(d status.Doc, obstacle string, now time.Time) string {
	step := stepOfStart(d)
	if step != s.step {
		s.step, s.since = step, now
	}
	if step == "" || now.Sub(s.since) >= stepPatience {
		return obstacle
	}
	return step
}

// stepOfStart returns "" if the status is not that of a good start, or if the obstacle reads as progress already.
func stepOfStart(d status.Doc) string {
	troubled := d.Troubled() || slices.ContainsFunc(d.Members, func(m status.Member) bool { return m.LinkRefused })
	if troubled || d.Cluster == "" || d.Forming != "" || d.WayOut != "" {
		return ""
	}
	var absent []string
	for _, m := range nodesOf(d) {
		if m.State == status.StateUnreachable {
			absent = append(absent, m.Name)
		}
	}
	copying := slices.IndexFunc(d.Members, func(m status.Member) bool {
		return m.State == status.StateCloning || m.State == status.StateRewinding
	})
	switch {
	case d.Primary == "" && d.Lacking == "":
		return "the primary is starting"
	case copying >= 0:
		m := d.Members[copying]
		return strings.TrimSuffix(m.Name+": "+m.State+": "+m.TaskNote, ": ")
	case absent != nil:
		return "no word yet from " + strings.Join(absent, ", ")
	case d.Primary == "" || len(d.Members) == 1:
		return ""
	}
	return "the standbys are getting ready for a failover"
}
