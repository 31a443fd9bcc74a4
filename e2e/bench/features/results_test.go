// SPDX-License-Identifier: Apache-2.0

package features

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// took is a result whose turns took these seconds, ours and the plain way's by turns.
func took(job string, large bool, target Target, times ...float64) Result {
	r := Result{Key: Key{job, "10 MB", large}, Beside: "plain", Target: target, Seed: 7}
	for i := 0; i < len(times); i += 2 {
		r.Turns = append(r.Turns, Turn{Cost{times[i], 3, 6, 9}, Cost{times[i+1], 3, 3, 3}})
	}
	return r
}

func TestTableIsWorstFirst(t *testing.T) {
	r := &Results{}
	r.Put(took("copy", true, Target{Times: 1.1}, 9, 1))
	r.Put(took("copy", true, Target{Times: 1.1}, 1, 1, 50, 1, 4, 4)) // replaces the first, and has one outlier
	r.Put(took("copy", false, Target{Times: 1.1}, 1, 2))
	r.Put(took("restart", false, Target{Times: 1, More: 1}, 1.5, 0.5))
	r.Put(took("restart", true, Target{Times: 1, More: 1}, 4, 2))
	r.Put(took("dump", true, Target{}, 2, 1))
	const want = `|restart|plain|10 MB|3.00, 2.00|1 s more, **missed**|1.50, 4.00|1.00, 1.00|2.00, 2.00|3.00, 3.00|
|dump|plain|10 MB|?, 2.00||?, 2.00|?, 1.00|?, 2.00|?, 3.00|
|copy|plain|10 MB|0.50, 1.00|1.1|1.00, 4.00|1.00, 1.00|2.00, 2.00|3.00, 3.00|
`
	if got := r.Table(); !strings.HasSuffix(got, want) || strings.Contains(got, "Do not quote") {
		t.Errorf("the table is:\n%s", got)
	}
	r.All[0].Busy = 50
	if got := r.Table(); !strings.Contains(got, "Do not quote") {
		t.Errorf("the table of a busy machine is:\n%s", got)
	}
}

func TestResultsOutliveTheRun(t *testing.T) {
	path, result := filepath.Join(t.TempDir(), "bench", "results.json"), took("copy", true, Target{}, 2, 1)
	first, err := Load(path)
	if err != nil || first.Has(result.Key) {
		t.Fatalf("before the first run: %v, %v", first, err)
	}
	first.Put(result)
	if err := first.Save(path); err != nil {
		t.Fatal(err)
	}
	if second, err := Load(path); err != nil || !second.Has(result.Key) || second.Table() != first.Table() {
		t.Errorf("in the second run: %v, %v", second, err)
	}
}

func TestPageHasRoomForTheTable(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/benchmarks.md")
	if err != nil {
		t.Fatal(err)
	}
	r := &Results{All: []Result{took("copy", true, Target{}, 2, 1)}}
	if got, err := r.Page(string(page)); err != nil || !strings.Contains(got, r.Table()) || strings.Count(got, "|Job|Beside|") != 1 {
		t.Errorf("%v:\n%s", err, got)
	}
	if _, err := r.Page("# Benchmarks\n"); err == nil {
		t.Error("a page without the comments was filled")
	}
}
