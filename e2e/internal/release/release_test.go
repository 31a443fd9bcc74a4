// SPDX-License-Identifier: Apache-2.0

package release

import (
	"slices"
	"strings"
	"testing"
)

const top = "../../.."

func recorded(t *testing.T, r Release, name string) []byte {
	t.Helper()
	data, err := r.Recorded(name)
	if err != nil || len(data) == 0 {
		t.Fatalf("%s of %s has %d bytes: %v", name, r.Commit, len(data), err)
	}
	return data
}

// TestSurface: nothing that a script, probe or dashboard may use has been removed.
func TestSurface(t *testing.T) {
	t.Parallel()
	today, err := Surface(t.Context(), top)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range All() {
		for line := range strings.Lines(string(recorded(t, r, SurfaceFile))) {
			if line = strings.TrimSpace(line); !slices.Contains(today, line) {
				t.Errorf("release %s has this, and today's program has not: %s", r.Commit, line)
			}
		}
	}
}

// TestExports: a Go program that was written against a release still compiles.
func TestExports(t *testing.T) {
	t.Parallel()
	for _, r := range All() {
		if !r.GoAPI {
			continue
		}
		changes, err := Incompatible(t.Context(), recorded(t, r, ExportsFile), top)
		if err != nil {
			t.Fatal(err)
		}
		for _, change := range changes {
			t.Errorf("incompatible with release %s: %s", r.Commit, change)
		}
	}
}

// TestRaftLogs: every version computes the same state from a log (PROTOCOL 2.5).
func TestRaftLogs(t *testing.T) {
	t.Parallel()
	for _, r := range All() {
		entries, err := Replay(recorded(t, r, RaftFile))
		if err != nil {
			t.Errorf("log of release %s: %v\nA change of what Apply does takes a new level: see cluster.Level.", r.Commit, err)
		}
		t.Logf("%s: %d entries", r.Commit, entries)
	}
}
