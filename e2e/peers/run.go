// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/stats"
)

// Run holds the results of a benchmark run.
type Run struct {
	Began, Ended time.Time
	Machine      string
	Versions     []string
	Settings     map[string]map[string]string // of Postgres, where the systems differ: by setting, then by system
	Busy         []float64                    // CPU usage by other programs in percent, before each start of a system
	Stolen       []float64                    // CPU steal in percent, in each round
	Repeats      []string                     // a sentence for each later run that has replaced some figures
	Figures      []Figure
}

// Figure is a single measurement, identified by Table and Row: see tables in page.go.
type Figure struct {
	Table, Row, System string
	Value              float64
}

// Limit is how long a system may take to accept writes again, and then to be redundant again. Slower results are capped
// at it.
const Limit = 2 * time.Minute

// rounds reports how often each fault was injected.
func (r *Run) rounds() string {
	most, times := 1, map[Figure]int{}
	for _, f := range r.Figures {
		f.Value = 0
		if f.Table == Outage {
			times[f]++
			most = max(most, times[f])
		}
	}
	if most == 1 {
		return "one round"
	}
	return fmt.Sprintf("%d rounds", most)
}

// Add adds a figure, rounded to three decimals.
func (r *Run) Add(table, row, system string, value float64) {
	r.Figures = append(r.Figures, Figure{table, row, system, math.Round(1000*value) / 1000})
}

// ReplaceRedundancy takes the times to full redundancy from a later run, for the faults and systems that it has measured.
func (r *Run) ReplaceRedundancy(later *Run) error {
	if busy := stats.Median(later.Busy); busy > maxBusyPercent {
		return fmt.Errorf("other programs used %.0f%% of the CPUs, so the page is left as it is: repeat the run on an idle machine", busy)
	}
	var figures []Figure
	replaced := map[Figure]bool{} // cells, without a value
	for _, f := range r.Figures {
		cell := Figure{Table: f.Table, Row: f.Row, System: f.System}
		values := later.values(f.Table, f.Row, f.System)
		switch {
		case f.Table != Redundancy || len(values) == 0:
			figures = append(figures, f)
		case !replaced[cell]: // in its place, which keeps the order of the rows
			replaced[cell] = true
			for _, v := range values {
				figures = append(figures, Figure{f.Table, f.Row, f.System, v})
			}
		}
	}
	r.Figures = figures
	r.Repeats = append(r.Repeats, fmt.Sprintf("The time to full redundancy (%s) was measured again for %s, over %s and with %s.",
		strings.Join(later.rows(Redundancy), "; "), strings.Join(later.systems(), "; "), later.rounds(), later.Versions[0]))
	return nil
}

// Configured records a system's Postgres settings, given as NAME=VALUE lines.
func (r *Run) Configured(system, text string) {
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		if r.Settings[name] == nil {
			r.Settings[name] = map[string]string{}
		}
		r.Settings[name][system] = value
	}
}

// values returns the measurements of one cell in ascending order.
func (r *Run) values(table, row, system string) []float64 {
	var list []float64
	for _, f := range r.Figures {
		if f.Table == table && f.Row == row && f.System == system {
			list = append(list, f.Value)
		}
	}
	slices.Sort(list)
	return list
}

// rows are the rows of a table that have figures, in order of first appearance.
func (r *Run) rows(table string) []string {
	var list []string
	for _, f := range r.Figures {
		if f.Table == table && !slices.Contains(list, f.Row) {
			list = append(list, f.Row)
		}
	}
	return list
}

// systems are those that have figures, in the order of Systems.
func (r *Run) systems() []string {
	var list []string
	for _, s := range Systems {
		if slices.ContainsFunc(r.Figures, func(f Figure) bool { return f.System == s.Name }) {
			list = append(list, s.Name)
		}
	}
	return list
}

// Load reads a run from a file. A missing file yields an empty run.
func Load(path string) (*Run, error) {
	r := &Run{Settings: map[string]map[string]string{}}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err == nil {
		err = json.Unmarshal(text, r)
	}
	if err != nil {
		return nil, fmt.Errorf("read the run: %w", err)
	}
	return r, nil
}

// Save writes the run, with a line for each figure.
func (r *Run) Save(path string) error {
	figures := r.Figures
	head := *r
	head.Figures = nil
	text, err := json.MarshalIndent(head, "", " ")
	if err != nil {
		return fmt.Errorf("write the run: %w", err)
	}
	text = append(text[:len(text)-len("null\n}")], '[')
	for i, f := range figures {
		line, err := json.Marshal(f)
		if err != nil {
			return fmt.Errorf("write the run: %w", err)
		}
		if i > 0 {
			text = append(text, ',')
		}
		text = append(append(text, "\n  "...), line...)
	}
	return os.WriteFile(path, append(text, "\n]}\n"...), 0o644)
}
