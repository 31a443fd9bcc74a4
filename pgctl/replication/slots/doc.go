// SPDX-License-Identifier: Apache-2.0

// Package slots holds the policy for replication slots. slots.go plans the physical slots that retain WAL for other
// members (PROTOCOL 12.4); start with Plan. logical.go judges whether logical slots survive a failover (12.9, 12.10).
// The package runs no SQL: pgctl reads the slots and carries out the plan.
package slots
