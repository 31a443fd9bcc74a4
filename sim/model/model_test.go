// SPDX-License-Identifier: Apache-2.0

package model

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// These are the results of TestWorlds, TestMutants and TestHeld. TestDocs compares them with testdata/figures.md.
var worldsDone, mutantsDone, heldDone []string

func formatTrace(r Result) string {
	var b strings.Builder
	for i, line := range r.Story {
		fmt.Fprintf(&b, "%3d. %s\n", i, line)
	}
	return b.String()
}

func explore(t *testing.T, w World, mut Mutant) Result {
	t.Helper()
	r, err := New(w, mut).Explore(0)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// TestWorlds checks that nothing breaks within the bounds.
func TestWorlds(t *testing.T) {
	worlds := Worlds()
	if *large {
		worlds = LargeWorlds()
	}
	for _, w := range worlds {
		w.Suspend = w.Suspend || *suspend
		t.Run(strings.ReplaceAll(w.Name, " ", "_"), func(t *testing.T) {
			r := explore(t, w, Sound)
			t.Logf("%s\n%s", w, r)
			if r.Broken != 0 {
				t.Fatalf("%s\n%s", r.Broken, formatTrace(r))
			}
			if !r.Complete {
				t.Error("not everything within the bounds was seen")
			}
			worldsDone = append(worldsDone, fmt.Sprintf("| %s | %s | %d | %d | %d |", w.Name, w.bounds(), r.States, r.Transitions, r.Depth))
		})
	}
}

// TestMutants checks that the model breaks without any one of its guards. A check that never fails proves nothing.
func TestMutants(t *testing.T) {
	for _, row := range Mutants() {
		t.Run(strings.ReplaceAll(row.Name, " ", "_"), func(t *testing.T) {
			r := explore(t, row.World, row.Mutant)
			if r.Broken == 0 {
				t.Fatalf("%s (PROTOCOL %s) breaks nothing: %s\n%s", row.Name, row.Rule, row.World, r)
			}
			t.Logf("%s (PROTOCOL %s), %d steps, %s\n%s", row.Name, row.Rule, r.Depth, r, formatTrace(r))
			what, _, _ := strings.Cut(r.Broken.String(), ":")
			mutantsDone = append(mutantsDone, fmt.Sprintf("| %s | %s | %s | %d | %d |", row.Name, row.Rule, what, r.Depth, r.States))
		})
	}
}

// TestHeld checks that nothing breaks without these guards, because another guard prevents the same fault. It fails when that
// other guard is gone.
func TestHeld(t *testing.T) {
	for _, row := range Held() {
		name, by, _ := strings.Cut(row.Name, ": ")
		t.Run(strings.ReplaceAll(name, " ", "_"), func(t *testing.T) {
			r := explore(t, row.World, row.Mutant)
			if r.Broken != 0 {
				t.Fatalf("%s (PROTOCOL %s) breaks something now: move it to Mutants\n%s", name, row.Rule, formatTrace(r))
			}
			heldDone = append(heldDone, fmt.Sprintf("| %s | %s | %s | %d |", name, row.Rule, by, r.States))
		})
	}
}

// TestCopyOfThisBoot shows a gap in PROTOCOL 1.13 that the model has found and that is still open. If a volume is set back to a
// copy from the node's current boot, its next boot number is new, so nobody notices that it lacks WAL that it has
// acknowledged. When the gap is closed, this test fails, and its world belongs into Worlds.
func TestCopyOfThisBoot(t *testing.T) {
	w := World{Name: "copy of this boot", Nodes: 3, Set: 7, Epochs: 2, Lag: 3, Crashes: 1, Writes: 1, Rollbacks: 1, SameBoot: true}
	m := New(w, Sound)
	m.want = violationSet(brokenI1)
	r, err := m.Explore(0)
	if err != nil {
		t.Fatal(err)
	}
	if r.Broken != brokenI1 {
		t.Fatalf("nothing breaks any more: %s", r)
	}
	t.Logf("\n%s", formatTrace(r))
}

// TestRows checks that each mutant is in one of the lists.
func TestRows(t *testing.T) {
	have := map[Mutant]int{}
	for _, r := range append(Mutants(), Held()...) {
		have[r.Mutant]++
	}
	for mut := Sound + 1; mut < mutants; mut++ {
		if have[mut] != 1 {
			t.Errorf("mutant %d is listed %d times", mut, have[mut])
		}
	}
}

// TestDocs checks that testdata/figures.md has the figures of this commit.
func TestDocs(t *testing.T) {
	if *large || *suspend || len(worldsDone) != len(Worlds()) || len(mutantsDone) != len(Mutants()) || len(heldDone) != len(Held()) {
		t.Log("not all of the others ran, or not all passed: nothing to compare")
		return
	}
	const path, mark = "testdata/figures.md", "<!-- written by go test ./sim/model -args -rewrite -->\n"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	head, _, ok := strings.Cut(string(text), mark)
	if !ok {
		t.Fatalf("%s has no line %q", path, mark)
	}
	want := head + mark + "\n## Worlds\n\n| world | bounds | states | transitions | depth |\n|---|---|---|---|---|\n" + strings.Join(worldsDone, "\n") +
		"\n\n## Mutants\n\n| guard removed | rule | breaks | steps of the trace | states |\n|---|---|---|---|---|\n" + strings.Join(mutantsDone, "\n") +
		"\n\n## Redundant guards\n\n| guard removed | rule | covered by | states |\n|---|---|---|---|\n" +
		strings.Join(heldDone, "\n") + "\n"
	if *rewrite {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if want != string(text) {
		t.Errorf("%s is not what this commit finds; check the difference, then: go test ./sim/model -args -rewrite", path)
	}
}
