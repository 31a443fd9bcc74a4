// SPDX-License-Identifier: Apache-2.0

// Package indexcheck verifies with amcheck that indexes on collatable columns are still correctly ordered when the
// image's collation versions differ from those recorded in the catalog (PROTOCOL 5.4.g to 5.4.j).
//
// Start with Check in check.go. verdict.go caches the result for each index, reindex.go rebuilds indexes, and report.go
// words the outcome for operators. stale.go withdraws and rebuilds the indexes that a primary lacks because it was a
// standby, and stalerecord.go remembers them.
package indexcheck
