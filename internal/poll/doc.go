// SPDX-License-Identifier: Apache-2.0

// Package poll waits for a condition that nothing announces. It checks often at first, and less often as the wait goes
// on: on a starved machine, checks at a fixed rate would take the CPU from the very work that they wait for.
package poll
