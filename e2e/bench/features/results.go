// SPDX-License-Identifier: Apache-2.0

package features

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/internal/stats"
)

// Cost is what a job took once. Memory and Disk are the peaks of the whole project, in bytes.
type Cost struct{ Seconds, CPU, Memory, Disk float64 }

// Turn has the costs of both ways, of which one ran right after the other.
type Turn struct{ Ours, Plain Cost }

// Target is the most that a job may take: Times the plain way's time, plus More seconds. The zero value is no target.
type Target struct{ Times, More float64 }

// Key identifies a result.
type Key struct {
	Job   string
	Input string // describes the large input, also in the result of the small one
	Large bool
}

// Result is a job on one input.
type Result struct {
	Key
	Axis   string // what the large input has more of
	Beside string
	Target Target
	Seed   uint64
	Busy   float64 // percent of the CPUs that other programs used beforehand
	Turns  []Turn
}

// Results are those of one build.
type Results struct {
	Build, Machine string
	All            []Result
}

// Load reads what Save has written. A missing file has no results.
func Load(path string) (*Results, error) {
	r := &Results{}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err != nil {
		return nil, err
	}
	return r, json.Unmarshal(text, r)
}

// Save replaces the file in one step, so that an interruption loses no earlier result.
func (r *Results) Save(path string) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path+".new", text, 0o644)); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// Has reports whether there is a result with this key.
func (r *Results) Has(key Key) bool {
	return slices.ContainsFunc(r.All, func(have Result) bool { return have.Key == key })
}

// Put adds a result, in place of any with its key.
func (r *Results) Put(result Result) {
	r.All = append(slices.DeleteFunc(r.All, func(have Result) bool { return have.Key == result.Key }), result)
}

func (r Result) median(of func(Turn) float64) float64 {
	var values []float64
	for _, turn := range r.Turns {
		values = append(values, of(turn))
	}
	return stats.Median(values)
}

// ratio compares within each turn, so that a slow minute of the machine hits both ways alike.
func (r Result) ratio(of func(Cost) float64) float64 {
	return r.median(func(t Turn) float64 { return of(t.Ours) / of(t.Plain) })
}

func seconds(c Cost) float64 { return c.Seconds }

func (r Result) missesTarget() bool {
	excess := func(t Turn) float64 { return t.Ours.Seconds - r.Target.Times*t.Plain.Seconds - r.Target.More }
	return r.Target != Target{} && r.median(excess) > 0
}

func (r Result) String() string {
	return fmt.Sprintf("%.2f times in %d turns: %.3f s and %.3f s, with %.2f s and %.2f s of CPU", r.ratio(seconds), len(r.Turns),
		r.median(func(t Turn) float64 { return t.Ours.Seconds }), r.median(func(t Turn) float64 { return t.Plain.Seconds }),
		r.median(func(t Turn) float64 { return t.Ours.CPU }), r.median(func(t Turn) float64 { return t.Plain.CPU }))
}

// line is a line of the table: the results of a job on the small input and on the large one.
type line []Result

func (r *Results) lines() []line {
	var lines []line
	for _, result := range r.All {
		i := slices.IndexFunc(lines, func(l line) bool { return l[0].Job == result.Job && l[0].Input == result.Input })
		switch {
		case i < 0:
			lines = append(lines, line{result})
		case result.Large:
			lines[i] = append(lines[i], result)
		default:
			lines[i] = slices.Insert(lines[i], 0, result)
		}
	}
	slices.SortStableFunc(lines, func(a, b line) int { return cmp.Compare(b.worst(), a.worst()) })
	return lines
}

func (l line) worst() float64 { return max(l[0].ratio(seconds), l[len(l)-1].ratio(seconds)) }

// cell has a figure for each input, and a question mark for one that is not measured yet.
func (l line) cell(figure func(Result) float64) string {
	figures := []string{"?", "?"}
	for _, r := range l {
		i := 0
		if r.Large {
			i = 1
		}
		figures[i] = fmt.Sprintf("%.2f", figure(r))
	}
	return strings.Join(figures, ", ")
}

func (l line) ratios(of func(Cost) float64) string {
	return l.cell(func(r Result) float64 { return r.ratio(of) })
}

func (l line) target() string {
	target := l[0].Target
	if target == (Target{}) {
		return ""
	}
	text := fmt.Sprint(target.Times)
	if target.More > 0 {
		text = fmt.Sprintf("%g s more", target.More)
	}
	if slices.ContainsFunc(l, Result.missesTarget) {
		text += ", **missed**"
	}
	return text
}

// maxBusyPercent is the highest CPU usage by other programs at which the figures are meaningful.
const maxBusyPercent = 10

// Table lists the jobs in Markdown, worst first.
func (r *Results) Table() string {
	var busy float64
	var seeds []string
	for _, result := range r.All {
		busy, seeds = max(busy, result.Busy), append(seeds, fmt.Sprint(result.Seed))
	}
	slices.Sort(seeds)
	var b strings.Builder
	if busy > maxBusyPercent {
		b.WriteString("> **Do not quote these figures.** The machine was busy with other programs.\n\n")
	}
	fmt.Fprintf(&b, "Measured with %s and seed %s, on %s.\nOther programs used at most %.0f%% of the CPUs.\n\n",
		r.Build, strings.Join(slices.Compact(seeds), ", "), r.Machine, busy)
	b.WriteString("|Job|Beside|Large input|Time|Target|Our seconds|CPU time|Memory|Disk space|\n|---|---|---|---|---|---|---|---|---|\n")
	for _, l := range r.lines() {
		fmt.Fprintf(&b, "|%s|%s|%s|%s|%s|%s|%s|%s|%s|\n", l[0].Job, l[0].Beside, l[0].Input, l.ratios(seconds), l.target(),
			l.cell(func(r Result) float64 { return r.median(func(t Turn) float64 { return t.Ours.Seconds }) }),
			l.ratios(func(c Cost) float64 { return c.CPU }), l.ratios(func(c Cost) float64 { return c.Memory }),
			l.ratios(func(c Cost) float64 { return c.Disk }))
	}
	return b.String()
}

// Page puts the table between its two comments in the text of the page.
func (r *Results) Page(text string) (string, error) {
	const begin, end = "<!-- features -->\n", "<!-- /features -->"
	before, rest, _ := strings.Cut(text, begin)
	_, after, found := strings.Cut(rest, end)
	if !found {
		return "", fmt.Errorf("fill the page: it lacks %q or %q", begin, end)
	}
	return before + begin + r.Table() + end + after, nil
}
