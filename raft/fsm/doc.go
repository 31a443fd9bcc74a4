// SPDX-License-Identifier: Apache-2.0

// Package fsm applies the committed commands of the raft log to a cluster.State and to the key-value store. The
// container and the simulator run the same code, each with its own FSM.Changed callback.
package fsm
