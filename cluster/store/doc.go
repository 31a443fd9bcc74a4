// SPDX-License-Identifier: Apache-2.0

// Package store is a small key-value store that stays available while Postgres is down (PROTOCOL 18). It is replicated
// through the raft log, but is not part of cluster.State.
//
// Start with store.go, each node's replica: it applies log commands and reads no clock. service.go proposes client
// requests to raft and waits for their results. expiry.go deletes keys whose TTL has passed.
package store
