// SPDX-License-Identifier: Apache-2.0

// Package form bootstraps a cluster. It is the state machine of a node that has no raft state yet: it forms a new
// cluster with every listed peer, or finds the one that exists (PROTOCOL 9.2, 9.5). It does no I/O and reads no clock,
// so the container and the simulator run the same code. Start with Former.
package form
