// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/internal/stats"
)

// The tables of a run. Each is also a generated section of the page.
const (
	Outage     = "outage"
	Wait       = "wait"
	Errors     = "errors"
	Kinds      = "kinds"
	Lost       = "lost"
	Redundancy = "redundancy"
	Costs      = "costs"
)

// table describes how a table's figures are summarized and formatted. In each, less is better.
type table struct {
	name, what string
	total      bool // report the sum of all rounds instead of the median
	seconds    bool // values are durations, capped at Limit
}

var tables = []table{
	{name: Outage, what: "write outage, s", seconds: true},
	{name: Wait, what: "longest wait of a session, s", seconds: true},
	{name: Errors, what: "failed transactions"},
	{name: Kinds, what: "failed transactions in all", total: true},
	{name: Lost, what: "lost acknowledged rows", total: true},
	{name: Redundancy, what: "time to full redundancy, s", seconds: true},
	{name: Costs}, // each row names its own unit
}

// Unknown is the value of a figure that could not be measured.
const Unknown = -1

// generatedSection matches a section of the page that a run fills, between two HTML comments.
var generatedSection = regexp.MustCompile(`(?s)(<!-- run: ([a-z]+) -->\n).*?(<!-- end -->)`)

// Page puts the figures of a run into the text of the page, and leaves the rest as it is.
func (r *Run) Page(text string) (string, error) {
	parts := map[string]string{"run": r.describe(), "worse": r.worse(), "settings": r.settings()}
	for _, t := range tables {
		parts[t.name] = r.markdownTable(t)
	}
	var unknown []string
	text = generatedSection.ReplaceAllStringFunc(text, func(old string) string {
		m := generatedSection.FindStringSubmatch(old)
		filled, ok := parts[m[2]]
		if !ok {
			unknown = append(unknown, m[2])
		}
		delete(parts, m[2])
		return m[1] + filled + m[3]
	})
	if len(unknown)+len(parts) > 0 {
		return "", fmt.Errorf("fill the page: unknown or duplicate sections %q, missing sections %q", unknown, slices.Sorted(maps.Keys(parts)))
	}
	return text, nil
}

// Summary formats all results of a run for a terminal.
func (r *Run) Summary() string {
	var text strings.Builder
	text.WriteString(r.describe())
	for _, t := range tables {
		text.WriteString("\n" + r.markdownTable(t))
	}
	return text.String() + "\n" + r.worse()
}

// Sum is the sum of all figures of a system in a table.
func (r *Run) Sum(table, system string) (sum float64) {
	for _, f := range r.Figures {
		if f.Table == table && f.System == system {
			sum += f.Value
		}
	}
	return sum
}

// Files returns the page and its plot, keyed by path relative to docs/reference.
func (r *Run) Files(page string) (map[string]string, error) {
	text, err := r.Page(page)
	return map[string]string{
		"benchmarks.md":         text,
		"benchmarks/outage.svg": r.plot(Outage, "Write outage in seconds"),
	}, err
}

// Write updates the page and its plot in the directory docs.
func (r *Run) Write(docs string) error {
	page, err := os.ReadFile(filepath.Join(docs, "benchmarks.md"))
	if err != nil {
		return fmt.Errorf("read the page: %w", err)
	}
	files, err := r.Files(string(page))
	if err != nil {
		return err
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(docs, name), []byte(text), 0o644); err != nil {
			return fmt.Errorf("write the page: %w", err)
		}
	}
	return nil
}

// maxBusyPercent is the highest CPU usage by other programs at which the figures are meaningful.
const maxBusyPercent = 10

func (r *Run) describe() string {
	slices.Sort(r.Busy)
	slices.Sort(r.Stolen)
	var b strings.Builder
	if stats.Median(r.Busy) > maxBusyPercent {
		b.WriteString("> **Do not quote these figures.** The machine was busy with other programs, so they only show that the benchmark runs.\n\n")
	}
	for _, s := range Systems {
		if !slices.Contains(r.systems(), s.Name) {
			fmt.Fprintf(&b, "> This run has no figures for %s.\n\n", s.Name)
		}
	}
	fmt.Fprintf(&b, "Measured over %s in %.0f minutes, on %s.\n", r.rounds(), r.Ended.Sub(r.Began).Minutes(), r.Machine)
	fmt.Fprintf(&b, "Other programs used %.0f%% of the CPUs (at most %.0f%%), and CPU steal was %.0f%% (at most %.0f%%).\n\n",
		stats.Median(r.Busy), largest(r.Busy), stats.Median(r.Stolen), largest(r.Stolen))
	for _, v := range r.Versions {
		b.WriteString("- " + v + "\n")
	}
	for _, sentence := range r.Repeats {
		b.WriteString("\n" + sentence + "\n")
	}
	return b.String()
}

func largest(sorted []float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[len(sorted)-1]
}

// summarize returns the typical and the worst value of all rounds.
func (t table) summarize(sorted []float64) (typical, worst float64) {
	switch {
	case t.total && slices.Contains(sorted, Unknown):
		return Unknown, Unknown
	case t.total:
		sum := 0.0
		for _, v := range sorted {
			sum += v
		}
		return sum, sum
	}
	return stats.Median(sorted), largest(sorted)
}

// format rounds a value to two significant digits, or to a whole number.
func (t table) format(v float64) string {
	switch {
	case v == Unknown:
		return "unknown"
	case t.seconds && v >= Limit.Seconds():
		return fmt.Sprintf("over %.0f", Limit.Seconds())
	case v >= 10, v == 0, !t.seconds && v == math.Trunc(v):
		return strconv.FormatFloat(v, 'f', 0, 64)
	case v >= 1:
		return strconv.FormatFloat(v, 'f', 1, 64)
	}
	return strconv.FormatFloat(v, 'f', 2, 64)
}

// cell formats the median, followed by the worst round if that differs.
func (t table) cell(sorted []float64) string {
	if len(sorted) == 0 {
		return ""
	}
	typical, worst := t.summarize(sorted)
	if a, b := t.format(typical), t.format(worst); a != b {
		return a + " (" + b + ")"
	}
	return t.format(typical)
}

func (r *Run) markdownTable(t table) string {
	systems := r.systems()
	var b strings.Builder
	fmt.Fprintf(&b, "| %s | %s |\n|---|%s\n", t.what, strings.Join(systems, " | "), strings.Repeat("---|", len(systems)))
	for _, row := range r.rows(t.name) {
		b.WriteString("| " + row)
		for _, s := range systems {
			b.WriteString(" | " + t.cell(r.values(t.name, row, s)))
		}
		b.WriteString(" |\n")
	}
	return b.String()
}

// worse lists every figure in which another system is better than ours.
func (r *Run) worse() string {
	var b strings.Builder
	for _, t := range tables {
		for _, row := range r.rows(t.name) {
			ours := r.values(t.name, row, Ours)
			if len(ours) == 0 {
				continue
			}
			mine, _ := t.summarize(ours)
			var better []string
			for _, s := range r.systems() {
				if list := r.values(t.name, row, s); len(list) > 0 {
					its, _ := t.summarize(list)
					tie := t.format(its) == t.format(mine)
					if !tie && its < mine && its != Unknown {
						better = append(better, s+" "+t.format(its))
					}
				}
			}
			if len(better) > 0 {
				what := strings.TrimSuffix(row+", "+t.what, ", ")
				fmt.Fprintf(&b, "- %s: %s, but %s\n", what, t.format(mine), strings.Join(better, ", "))
			}
		}
	}
	return cmp.Or(b.String(), "None in this run.\n")
}

func (r *Run) settings() string {
	systems := r.systems()
	var b strings.Builder
	fmt.Fprintf(&b, "| setting | %s |\n|---|%s\n", strings.Join(systems, " | "), strings.Repeat("---|", len(systems)))
	for _, name := range slices.Sorted(maps.Keys(r.Settings)) {
		by := r.Settings[name]
		if !slices.ContainsFunc(systems, func(s string) bool { return by[s] != by[systems[0]] }) {
			continue
		}
		b.WriteString("| `" + name + "`")
		for _, s := range systems {
			b.WriteString(" | " + by[s])
		}
		b.WriteString(" |\n")
	}
	return b.String()
}
