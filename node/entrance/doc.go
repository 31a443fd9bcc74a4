// SPDX-License-Identifier: Apache-2.0

// Package entrance judges whether clients can get through the gateways to the primary (PROTOCOL 16.51).
//
// Every data node keeps a Roster of the gateways that it has known. The primary reports those that are gone, those whose new
// connections do not reach it, and those whose own port has closed. Any node reports that its machine lacks an expected
// gateway. Start with [Roster.Problems], in problems.go. It and roster.go are pure, and watcher.go is the loop.
package entrance
