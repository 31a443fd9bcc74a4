// SPDX-License-Identifier: Apache-2.0

// Package lease decides when a primary may end the backends of a gateway that is gone (PROTOCOL 16.52 to 16.55). It has no
// clock and does no I/O. Start with lease.go.
//
// A "lease" is a node's promise to one process of a gateway not to end its backends for a time. It "lapses" at the gateway,
// which then forwards nothing, and may still be renewed. It is "revoked" by the node, later and for good.
//
//   - holder.go is the gateway's side, and grantor.go the node's.
//   - simulation_test.go runs both against each other.
package lease
