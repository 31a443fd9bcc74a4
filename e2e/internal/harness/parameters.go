// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"cmp"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/seed"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// EnvInt reads a positive number from the environment.
func EnvInt(t *testing.T, name string, otherwise int) int {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		t.Fatalf("%s=%q is not a number above 0", name, text)
	}
	return n
}

// Rounds is PGQ_ROUNDS, or one under -short.
func Rounds(t *testing.T, otherwise int) int {
	t.Helper()
	if testing.Short() {
		otherwise = 1
	}
	return EnvInt(t, "PGQ_ROUNDS", otherwise)
}

// Sample returns all rows of a matrix, or in `make release-check` the n that the seed chooses, in their order.
// The test must declare needs.Matrix.
func Sample[Row any](n int, rows []Row) []Row {
	if os.Getenv(needs.SampleVariable) == "" {
		return rows
	}
	random := rand.New(rand.NewPCG(seed.First(), uint64(len(rows))))
	for rows = slices.Clone(rows); len(rows) > n; {
		i := random.IntN(len(rows))
		rows = slices.Delete(rows, i, i+1)
	}
	return rows
}

// ReportTime records how long something took. A busy machine must not fail a test, so the limits are in TestBenchLimits.
func ReportTime(t *testing.T, name string, d time.Duration) {
	t.Helper()
	t.Attr(name, d.Round(time.Millisecond).String())
}

// MajorVersions is PGQ_MAJORS.
func MajorVersions(otherwise string) []string {
	return strings.Fields(cmp.Or(os.Getenv("PGQ_MAJORS"), otherwise))
}
