// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"encoding/xml"
	"errors"
	"flag"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "regenerate docs/reference/benchmarks.md and its plots from the last run")

// TestPage: the page shows the figures of the run beside it, and no others.
func TestPage(t *testing.T) {
	const docs = "../../docs/reference"
	r, err := Load(filepath.Join(docs, "benchmarks/run.json"))
	if err != nil {
		t.Fatal(err)
	}
	if *rewrite {
		if err := r.Write(docs); err != nil {
			t.Fatal(err)
		}
	}
	page, err := os.ReadFile(filepath.Join(docs, "benchmarks.md"))
	if err != nil {
		t.Fatal(err)
	}
	files, err := r.Files(string(page))
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range files {
		if got, err := os.ReadFile(filepath.Join(docs, name)); err != nil || string(got) != want {
			t.Errorf("docs/reference/%s does not match the run (%v): go test ./e2e/peers -rewrite", name, err)
		}
	}
}

// sample is a run in which each kind of figure occurs.
func sample() *Run {
	r := &Run{Settings: map[string]map[string]string{}, Busy: []float64{1, 50, 20}}
	for _, f := range []struct {
		table, row, system string
		values             []float64
	}{
		{Outage, "killed", Ours, []float64{0.512, 0.3, 0.4}},
		{Outage, "killed", "Patroni", []float64{31.26, 8, 120}},
		{Outage, "frozen", Ours, []float64{2.04}},
		{Outage, "frozen", "Patroni", []float64{120}},
		{Lost, "killed", Ours, []float64{0, 0, 0}},
		{Lost, "killed", "Patroni", []float64{1, 2, 0}},
		{Lost, "frozen", Ours, []float64{0}},
		{Lost, "frozen", "Patroni", []float64{Unknown}},
		{Errors, "alone", Ours, []float64{1200, 1300, 1250}},
		{Errors, "alone", "Patroni", []float64{900, 1100}},
	} {
		for _, v := range f.values {
			r.Add(f.table, f.row, f.system, v)
		}
	}
	r.Configured(Ours, "max_wal_senders=26\nwal_level=replica")
	r.Configured("Patroni", "max_wal_senders=10\nwal_level=replica")
	return r
}

func TestTables(t *testing.T) {
	for _, broken := range []struct {
		name, want string
		change     func(*Run)
	}{
		{"as it is", "", func(*Run) {}},
		{"a tie", "", func(r *Run) {
			r.Add(Wait, "direct", Ours, 12.4)
			r.Add(Wait, "direct", "Patroni", 12.1)
		}},
		{"a row was lost", "lost acknowledged rows: 1, but Patroni 0", func(r *Run) {
			r.Add(Lost, "cut", Ours, 1)
			r.Add(Lost, "cut", "Patroni", 0)
		}},
	} {
		r := sample()
		broken.change(r)
		text := r.Summary()
		for _, want := range []string{
			"Do not quote these figures", "This run has no figures for pg_auto_failover",
			"| write outage, s | pgquorum | Patroni |\n|---|---|---|\n| killed | 0.40 (0.51) | 31 (over 120) |\n| frozen | 2.0 | over 120 |\n",
			"| killed | 0 | 3 |\n| frozen | 0 | unknown |\n",
			"| alone | 1250 (1300) | 1000 (1100) |\n",
			"- alone, failed transactions: 1250, but Patroni 1000\n",
			broken.want,
		} {
			if !strings.Contains(text, want) {
				t.Errorf("%s: the summary lacks %q:\n%s", broken.name, want, text)
			}
		}
		if got := strings.Count(text, ", but "); got != 1+min(1, len(broken.want)) {
			t.Errorf("%s: it is worse in %d figures:\n%s", broken.name, got, text)
		}
	}
	if got := sample().settings(); !strings.Contains(got, "| `max_wal_senders` | 26 | 10 |\n") || strings.Contains(got, "wal_level") {
		t.Errorf("settings that differ:\n%s", got)
	}
}

// TestParts: a page that lacks a table, or has one that no run fills, would keep old figures.
func TestParts(t *testing.T) {
	page := "by hand\n"
	for _, name := range []string{"run", "worse", "settings", Outage, Wait, Errors, Kinds, Lost, Redundancy, Costs} {
		page += "<!-- run: " + name + " -->\nold figures\n<!-- end -->\nby hand\n"
	}
	got, err := sample().Page(page)
	if err != nil || strings.Contains(got, "old figures") || strings.Count(got, "by hand\n") != 11 {
		t.Errorf("%v\n%s", err, got)
	}
	for _, broken := range []string{
		strings.Replace(page, "run: worse", "by hand: worse", 1),
		strings.Replace(page, "run: worse", "run: better", 1),
		page + "<!-- run: worse -->\n<!-- end -->\n",
	} {
		if got, err := sample().Page(broken); err == nil {
			t.Errorf("a broken page was filled:\n%s", got)
		}
	}
}

func TestPlot(t *testing.T) {
	text := sample().plot(Outage, "title")
	if got := strings.Count(text, `r="3"`); got != 8 {
		t.Errorf("%d dots, want 8", got)
	}
	for d := xml.NewDecoder(strings.NewReader(text)); ; {
		if _, err := d.Token(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatalf("%v\n%s", err, text)
		}
	}
	for v := 0.01; v < 1000; v *= 3 {
		if x := position(v); x < plotLeft || x > plotRight || position(v*3) < x {
			t.Errorf("%.2f s is at %.0f", v, x)
		}
	}
}

// TestSave: a saved run loads unchanged.
func TestSave(t *testing.T) {
	path := filepath.Join(t.TempDir(), "run.json")
	if err := sample().Save(path); err != nil {
		t.Fatal(err)
	}
	r, err := Load(path)
	if err != nil || r.Summary() != sample().Summary() {
		t.Errorf("%v\n%+v", err, r)
	}
}

// TestReplaceRedundancy: a later run replaces only the times to full redundancy that it has, and the page says so.
func TestReplaceRedundancy(t *testing.T) {
	r := sample()
	for _, fault := range []string{"killed", "frozen"} {
		for _, system := range []string{Ours, Ours, "Patroni"} {
			r.Add(Redundancy, fault, system, 9)
		}
	}
	later := &Run{Versions: []string{"pgquorum 9.9"}, Busy: []float64{50}}
	later.Add(Outage, "killed", Ours, 7)
	later.Add(Redundancy, "killed", Ours, 3)
	before := r.Summary()
	if err := r.ReplaceRedundancy(later); err == nil || r.Summary() != before {
		t.Errorf("the figures of a busy machine were taken: %v", err)
	}
	later.Busy = []float64{1}
	if err := r.ReplaceRedundancy(later); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"| killed | 3.0 | 9.0 |\n| frozen | 9.0 | 9.0 |\n", "| killed | 0.40 (0.51) |",
		"The time to full redundancy (killed) was measured again for pgquorum, over one round and with pgquorum 9.9.",
	} {
		if text := r.Summary(); !strings.Contains(text, want) {
			t.Errorf("the summary lacks %q:\n%s", want, text)
		}
	}
}
