// SPDX-License-Identifier: Apache-2.0

// Package lifecycle plays an operator's life on containers, and tries what the status claims along the way.
//
// Start with Random in random.go, which writes such a life as a scenario. world.go plays it: commands.go checks the effect
// of commands, mishaps.go makes things go wrong, and claims.go and backups.go hold the status to its word.
package lifecycle
