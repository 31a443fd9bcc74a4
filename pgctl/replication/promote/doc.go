// SPDX-License-Identifier: Apache-2.0

// Package promote promotes a standby to the timeline that the cluster has chosen, and verifies that Postgres took
// exactly that one (PROTOCOL 5.6.b and c).
//
// Postgres chooses the number of a new timeline itself: the lowest one without a history file. So every number
// between the node's own timeline and the wanted one gets a stub history file first. The stubs stay, because standbys
// ask for each number in between.
//
// The package does not use pg_promote(), which checks only every 100 ms. The server accepts writes long before that
// returns.
package promote
