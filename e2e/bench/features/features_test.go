// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package features

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/seed"
	"github.com/pgquorum/pgquorum/tools/needs"
)

func TestMain(m *testing.M) { harness.Main(m) }

const page = "docs/reference/benchmarks.md"

// oldMajor is the version that is upgraded. The files in testdata name it too.
const oldMajor = "15"

// TestBenchFeatures measures the rows that this build has no result for yet, or those whose names match PGQ_BENCH_PART.
// PGQ_BENCH_SIZE_MB and PGQ_BENCH_TABLES give the large inputs. Once each row has a result, it writes the page.
func TestBenchFeatures(t *testing.T) {
	needs.Declare(t, needs.Root)
	b := newBench(t)
	for _, size := range []string{"small", "large"} {
		for _, major := range []string{"18", oldMajor} {
			for _, axis := range []axis{byCatalog, byBytes} {
				t.Run(fmt.Sprint(axis, "-", size, "-", major), func(t *testing.T) { b.play(t, major, axis, size == "large") })
			}
		}
	}
	t.Logf("the results are in %s\n%s", b.file, b.results.Table())
	if b.isComplete() && !testing.Short() {
		b.writePage(t)
	}
}

// bench is one run.
type bench struct {
	inputs  map[axis]input // the large ones
	part    *regexp.Regexp // nil: all rows that lack a result
	results *Results
	file    string
}

func newBench(t *testing.T) *bench {
	mb, tables, first := 500, 2000, seed.First()
	if testing.Short() {
		mb, tables = 20, 20
	}
	mb, tables = harness.EnvInt(t, "PGQ_BENCH_SIZE_MB", mb), harness.EnvInt(t, "PGQ_BENCH_TABLES", tables)
	b := &bench{inputs: map[axis]input{
		byBytes:   {kB: mb * 1000, seed: first},
		byCatalog: {tables: tables, databases: tables / 100, sessions: 10, seed: first},
	}}
	var err error
	if part := os.Getenv("PGQ_BENCH_PART"); part != "" {
		if b.part, err = regexp.Compile(part); err != nil || !slices.ContainsFunc(allRows(), func(r row) bool { return b.part.MatchString(r.name) }) {
			t.Fatalf("PART=%s must be a regular expression that matches a job of the table in %s", part, page)
		}
	}
	build := strings.SplitN(harness.BashIn(t, ".", nil, "docker run --rm --network none --entrypoint sh "+harness.Image()+
		" -c 'sha256sum /usr/local/bin/pgquorum; pgquorum --version'"), "\n", 3)
	b.file = ".cache/bench/" + build[0][:12] + ".json"
	if testing.Short() {
		b.file = t.TempDir() + "/results.json"
	}
	if b.results, err = Load(b.file); err != nil {
		t.Fatal(err)
	}
	b.results.Build, b.results.Machine = build[1], harness.DescribeMachine(t)
	return b
}

func (b *bench) key(r row, a axis, large bool) Key {
	return Key{Job: r.name, Input: r.sizes[a](b.inputs[a]), Large: large}
}

// play measures all rows of one input on the same two projects.
func (b *bench) play(t *testing.T, major string, a axis, large bool) {
	rows := slices.DeleteFunc(allRows(), func(r row) bool {
		switch {
		case r.sizes[a] == nil || cmp.Or(r.major, "18") != major:
			return true
		case b.part != nil:
			return !b.part.MatchString(r.name)
		}
		return b.results.Has(b.key(r, a, large))
	})
	if len(rows) == 0 {
		t.Skip("no row is left for this input")
	}
	in := b.inputs[a]
	if !large {
		in = in.tenth()
	}
	before := harness.ReadCPUTimes(t)
	<-time.After(time.Second) // the measured time itself
	busy := before.Busy(t)
	// A row that fails leaves the projects in an unknown state, so the remaining rows get new ones.
	for len(rows) > 0 {
		left := len(rows)
		t.Run(fmt.Sprint(left, "-rows"), func(t *testing.T) {
			ours, plain := startProjects(t, major, in)
			for len(rows) > 0 {
				r := rows[0]
				rows = rows[1:]
				b.measure(t, r, Result{Key: b.key(r, a, large), Axis: string(a), Seed: in.seed, Busy: busy}, ours, plain)
			}
		})
		if didNotStart := len(rows) == left; didNotStart {
			return
		}
	}
}

// measure completes a result, and saves it.
func (b *bench) measure(t *testing.T, r row, result Result, ours, plain *project) {
	t.Log(r.name)
	began := time.Now()
	result.Beside, result.Target, result.Turns = r.beside, r.target, r.takeTurns(t, ours, plain)
	t.Logf("    %s (%.0f s in all)", result, time.Since(began).Seconds())
	b.results.Put(result)
	if err := b.results.Save(b.file); err != nil {
		t.Fatal(err)
	}
}

// takeTurns alternates between both ways, and also which goes first.
func (r row) takeTurns(t *testing.T, ours, plain *project) (turns []Turn) {
	r.ours.setUp(ours)
	r.plain.setUp(plain)
	for began := time.Now(); r.wantsTurn(t, len(turns), time.Since(began)); {
		var turn Turn
		if len(turns)%2 == 0 {
			turn.Ours, turn.Plain = r.ours.once(ours), r.plain.once(plain)
		} else {
			turn.Plain, turn.Ours = r.plain.once(plain), r.ours.once(ours)
		}
		turns = append(turns, turn)
	}
	r.ours.last.run(ours)
	r.plain.last.run(plain)
	return turns
}

// wantsTurn gives each row about the same time, so a short job gets more turns than a long one. A row with a target gets more.
func (r row) wantsTurn(t *testing.T, done int, spent time.Duration) bool {
	if rounds := harness.Rounds(t, 0); rounds > 0 {
		return done < rounds
	}
	if r.target == (Target{}) {
		return done < 3 && spent < 8*time.Second
	}
	return spent < 12*time.Second || (done < 5 && spent < 40*time.Second)
}

func (w way) setUp(p *project) {
	p.become(w.layout)
	w.first.run(p)
	p.awaitQuiet()
}

func (w way) once(p *project) Cost {
	if p.layout != w.layout || w.before != nil {
		p.become(w.layout)
		w.before.run(p)
		p.awaitQuiet()
	}
	cost := p.measure(w.job)
	w.after.run(p)
	p.awaitQuiet()
	return cost
}

func (b *bench) isComplete() bool {
	for _, r := range allRows() {
		for a := range r.sizes {
			measured := func(large bool) bool {
				return slices.ContainsFunc(b.results.All, func(have Result) bool {
					return have.Job == r.name && have.Large == large && have.Axis == string(a)
				})
			}
			if !measured(false) || !measured(true) {
				return false
			}
		}
	}
	return true
}

func (b *bench) writePage(t *testing.T) {
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	filled, err := b.results.Page(string(text))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(page, []byte(filled), 0o644); err != nil {
		t.Fatal(err)
	}
}
