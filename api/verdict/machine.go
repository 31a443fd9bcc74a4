// SPDX-License-Identifier: Apache-2.0

package verdict

import (
	"slices"

	"github.com/pgquorum/pgquorum/api/status"
)

// Several containers on one machine survive the loss of a container, but not of the machine. The user may have chosen
// that, so the status lists it as a risk and not as a problem. This file words it.

// SharedMachine says which nodes are on one machine, or returns "" if that is not known.
func SharedMachine(d status.Doc) string {
	switch {
	case !slices.Contains(d.Risks, status.RiskOneMachine):
		return ""
	case len(d.Members) == 1:
		return "the data is on one machine"
	case slices.ContainsFunc(d.Members, func(m status.Member) bool { return m.Role == status.RoleWitness }):
		return "all nodes with data are on one machine"
	}
	return "all nodes are on one machine"
}

// NextStep says what helps most against the loss of the machine that has all nodes, or returns "". Saving the data
// comes before saving the service.
func NextStep(d status.Doc) string {
	needsBucket := slices.Contains(d.Risks, status.RiskNoBackups) || slices.Contains(d.Risks, status.RiskLocalBackups)
	switch {
	case !slices.Contains(d.Risks, status.RiskOneMachine):
		return ""
	case d.Pasted && needsBucket:
		return "back up to a bucket elsewhere with `init --print --backup s3://BUCKET/PREFIX`, so that the data outlives this machine (docs/guides/managers.md)"
	case d.Pasted:
		return "for failover, first move the project from its manager to a directory of your own (docs/guides/managers.md)"
	case needsBucket:
		return "back up to a bucket elsewhere, so that the data outlives this machine (docs/guides/backup.md)"
	}
	return "move to three machines with `init --from FILE --hosts A,B,C`, so that the database survives the loss of one (docs/guides/spread.md)"
}
