// SPDX-License-Identifier: Apache-2.0

package agent

// A node in place runs in the user's own service, as the only member that its cluster can have (PROTOCOL 27). Its
// Postgres is to behave like the single server that was there before. So it has no deadline for its lease, keeps no
// ballast, and refuses no writes.
//
// Its data is also the user's to change: to restore by other means, to recover to an earlier time, or to reset. Another
// member would give such data up for that of its peers. Here the data is right, and the replicated state is outdated.

import "github.com/pgquorum/pgquorum/cluster"

// ExitOutdatedState is the code of an Exit after which a node in place has to found a new cluster on its data
// (PROTOCOL 27.5).
const ExitOutdatedState = 65

// outdatesState reports whether the node table has refused the data of the present epoch. In any other phase an upgrade
// or a restore is under way, whose election decides about the data.
func outdatesState(s *cluster.State, decided cluster.NodeOutcome) bool {
	refuses := decided.Act == cluster.ActResign || (decided.Act == cluster.ActStop && decided.Trouble)
	return refuses && s.Phase == cluster.PhasePromoted
}
