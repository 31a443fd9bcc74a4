// SPDX-License-Identifier: Apache-2.0

// Package statuslog chooses what a node's log tells an operator: one sentence for each change of roles, and one for whatever keeps
// a node waiting. Every single step is logged too, at the level debug.
//
// Start with Story.Tell.
package statuslog
