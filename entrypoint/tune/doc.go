// SPDX-License-Identifier: Apache-2.0

// Package tune sizes the memory settings of Postgres for its container (PGQUORUM_TUNE).
//
// Start with tune.go, the arithmetic. measure.go reads the container's limits.
package tune
