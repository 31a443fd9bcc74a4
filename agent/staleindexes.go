// SPDX-License-Identifier: Apache-2.0

package agent

// Standbys lack the indexes of some extensions, so these are stale on a new primary (PROTOCOL 8.6.a). TaskAdmit withdraws
// them: it takes them out of use. The image checks then rebuild them, for as long as any is left (PROTOCOL 8.6.b).

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// staleIndexes is what the last task has said of a primary's stale indexes, in words. Empty: there are none.
type staleIndexes struct {
	inUse     string // they enforce constraints, or the operator has chosen to rebuild them by hand
	withdrawn string
	obstacle  string // why the withdrawn ones need an operator
}

// maxRebuildPause limits the time between two attempts to rebuild an index.
const maxRebuildPause = time.Hour

// onAdmitted takes the result of a TaskAdmit. After a mere restart that names nothing, and what was known still holds.
func (s *staleIndexes) onAdmitted(r *Result) {
	if r.Withdrawn != "" {
		*s = staleIndexes{withdrawn: r.Withdrawn}
	}
}

// rebuilding reports whether indexes are out of use, and will come back without an operator.
func (s *staleIndexes) rebuilding() bool { return s.withdrawn != "" && s.obstacle == "" }

func (s *staleIndexes) all() string {
	if s.inUse != "" && s.withdrawn != "" {
		return s.withdrawn + ", " + s.inUse
	}
	return s.withdrawn + s.inUse
}

// wantsRebuild reports whether the next image check is to rebuild indexes. While writes are refused, a rebuild could take
// the last of the disk.
func (j *imageJob) wantsRebuild() bool { return j.stale.withdrawn != "" && !j.host.refusesWrites() }

// pauseBeforeRebuild is how long after an image check the next one begins, if indexes are still withdrawn. A rebuild that
// keeps failing must leave the machine to the clients.
func pauseBeforeRebuild(hasTried bool, took time.Duration) time.Duration {
	if !hasTried {
		return 0
	}
	return min(max(imageRecheckInterval, imageRetryPauseFactor*took), maxRebuildPause)
}

func (s *staleIndexes) addProblems(l *cluster.Problems) {
	if s.inUse != "" {
		*l = append(*l, cluster.Problem{
			Code: "indexes_stale", Severity: cluster.SeverityError,
			Summary: "searches may fail or miss rows, because some indexes were not replicated to this primary",
			Detail:  s.inUse,
			Remedy:  "Run pgquorum reindex",
			Command: "pgquorum reindex",
		})
	}
	if s.withdrawn == "" {
		return
	}
	p := cluster.Problem{
		Code: "indexes_withdrawn", Severity: cluster.SeverityWarning,
		Summary: "searches are slow or fail until this primary has rebuilt the indexes that were not replicated to it",
		Detail:  s.withdrawn,
	}
	if s.obstacle != "" {
		p.Severity, p.Detail = cluster.SeverityError, s.withdrawn+"; "+s.obstacle
		p.Remedy, p.Command = "Remove the cause and run pgquorum reindex, or drop those indexes", "pgquorum reindex"
	}
	*l = append(*l, p)
}
