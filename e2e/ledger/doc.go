// SPDX-License-Identifier: Apache-2.0

// Package ledger writes rows through a fault, and checks afterwards that no acknowledged row was lost. Start with
// check.go.
//
// Start runs writers that behave like libpq with a multi-host string: one connection and, when it breaks, each host in
// order until one accepts writes. Every attempt has a unique id and ends as acknowledged, failed (cannot have
// committed) or unknown (in doubt). Check compares that with the table: every acknowledged row exactly once, no failed
// row, and no row that was never written.
//
// A prober (Options.PerHost) keeps a connection to every host, with a short timeout. It measures the outage apart from
// a frozen host, which still accepts connections and would block an ordinary client for seconds.
package ledger
