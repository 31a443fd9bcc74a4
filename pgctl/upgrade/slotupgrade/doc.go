// SPDX-License-Identifier: Apache-2.0

// Package slotupgrade takes logical slots through a major upgrade (PROTOCOL 20.12). It is all in slots.go.
//
// pg_upgrade can do that too, but it finds unread changes only once the old data is given up, and its slots would not survive
// the pg_resetwal that gives the new data its timeline.
package slotupgrade
