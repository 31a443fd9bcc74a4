// SPDX-License-Identifier: Apache-2.0

// Package stats summarizes the rounds of a benchmark. Start at [Median].
package stats
