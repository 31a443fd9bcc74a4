// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"strconv"

	"github.com/pgquorum/pgquorum/cluster"
)

// row is one row of text values; NULL is empty.
type row []string

func parseLSN(s string) cluster.LSN {
	l, err := cluster.ParseLSN(s)
	if err != nil {
		return 0 // NULL
	}
	return l
}

func parseUint(s string) uint64 {
	n, err := strconv.ParseUint(s, 10, 63)
	if err != nil {
		return 0
	}
	return n
}

func parseTimeline(s string) cluster.Timeline { return cluster.Timeline(parseUint(s)) }

// lastResult returns the rows of the last statement.
func lastResult(out [][]row) (rows [][]string) {
	if len(out) > 0 {
		for _, r := range out[len(out)-1] {
			rows = append(rows, r)
		}
	}
	return rows
}
