// SPDX-License-Identifier: Apache-2.0

// Package statuslog chooses what a node logs at level info: one line for each change of role, and one for whatever
// keeps the node waiting. The single steps are logged by the agent, at level debug.
//
// Start with [Tracker.Update].
package statuslog
