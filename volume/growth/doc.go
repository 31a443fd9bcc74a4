// SPDX-License-Identifier: Apache-2.0

// Package growth moves the state of a node in place into the state directory of a member that can have others
// (PROTOCOL 27.7). The cluster stays the same, and so do its backups.
//
// A marker in the new state directory holds the progress, and each step can be repeated after a crash:
//
//  1. Plan writes the marker. Until the data has moved, each start decides again.
//  2. The node adopts the data as it would that of any single server.
//  3. MoveState follows.
//  4. The node creates the cluster's role in the data, and Finish deletes the marker.
package growth
