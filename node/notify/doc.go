// SPDX-License-Identifier: Apache-2.0

// Package notify reports a cluster's events to a webhook (PGQUORUM_NOTIFY).
//
// The raft leader records each event in a ledger in the key-value store, posts it, and then removes it. The next leader
// thus continues where it stopped. Nodes without a majority cannot write the ledger: one of them reports that there is
// no primary, remembers that on its volume, and adds it to the ledger later.
//
// Start with decide.go. It and conditions.go (problems with events of their own), problems.go (all others), changes.go
// (new primaries) and ledger.go are pure. notifier.go is the loop, and webhook.go sends. alive.go reports that all is well.
package notify
