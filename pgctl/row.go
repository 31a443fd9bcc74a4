// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"strconv"

	"github.com/pgquorum/pgquorum/cluster"
)

// row is one row of text values; NULL is empty.
type row []string

func lsn(s string) cluster.LSN {
	l, err := cluster.ParseLSN(s)
	if err != nil {
		return 0 // NULL
	}
	return l
}

func number(s string) uint64 {
	n, err := strconv.ParseUint(s, 10, 63)
	if err != nil {
		return 0
	}
	return n
}

func timeline(s string) cluster.Timeline { return cluster.Timeline(number(s)) }

// last returns the rows of the last statement.
func last(out [][]row) (rows [][]string) {
	if len(out) > 0 {
		for _, r := range out[len(out)-1] {
			rows = append(rows, r)
		}
	}
	return rows
}
