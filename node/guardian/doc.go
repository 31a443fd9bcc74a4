// SPDX-License-Identifier: Apache-2.0

// Package guardian is PID 1 of a node in place, and sees to it that nothing of pgquorum takes the database down
// (PROTOCOL 27.6). The node is its child, and Postgres outlives the node. If the node fails before Postgres runs, the
// guardian starts the image's plain server. Until a node runs again, it has the status and the webhook say why.
//
// decide.go chooses what follows the end of a node, and guardian.go does that.
package guardian
