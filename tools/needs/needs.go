// SPDX-License-Identifier: Apache-2.0

package needs

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"testing"
)

// A Need is a property of a test. Its value is its name, which is all that the runner sees in the source.
type Need string

const (
	// Long keeps a container or contract test out of CI. It runs in `make release-check` and `make test-all`.
	Long Need = "Long"
	// Nightly keeps it out of `make release-check` too.
	Nightly Need = "Nightly"
	// Matrix marks a container test of which `make release-check` plays only the rows that harness.Sample chooses.
	Matrix Need = "Matrix"
	// Smoke marks the container test of `make test`.
	Smoke Need = "Smoke"
	// Alone lets nothing else run beside a container or contract test.
	Alone Need = "Alone"
	// Root requires Linux and the user root.
	Root Need = "Root"
	// Native marks a unit test that cannot work under qemu-user, which has threads of its own, lacks ptrace and some ioctls,
	// and hides a process's title from /proc.
	Native Need = "Native"
	// Postgres14 marks a contract test that uses SQL, messages or defaults that PostgreSQL 13 lacks.
	Postgres14 Need = "Postgres14"
)

// SampleVariable is set for a [Matrix] test that is to play only a sample.
const SampleVariable = "PGQ_SAMPLE"

// MissingMarker begins the message of a test that [Missing] skipped.
const MissingMarker = "NOT RUN: "

// Declare states a test's needs. It checks Root; the others are for the runner.
func Declare(t testing.TB, needs ...Need) {
	t.Helper()
	if slices.Contains(needs, Root) && (runtime.GOOS != "linux" || os.Geteuid() != 0) {
		Missing(t, "it needs root on Linux")
	}
}

// Missing skips a test because the machine lacks something. Unlike t.Skip, which is for a test that does not apply, it
// keeps `make release-check` and `make test-all` from passing.
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	t.Skip(MissingMarker + fmt.Sprintf(format, args...))
}
