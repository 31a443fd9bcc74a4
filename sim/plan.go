// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// Plan describes what goes wrong in a run. It is drawn from the seed before the run begins, so that a shorter plan can
// be tried.
type Plan struct {
	Noise  bool          // messages are late, tasks fail
	Early  bool          // faults begin before all nodes have joined
	Length time.Duration // how long faults happen
	Faults []Fault
}

// Fault is one fault of a plan. Its own seed decides what it hits, and for how long.
type Fault struct {
	At      time.Duration // after the first moment at which faults may happen
	Kind    string
	Node    int
	Primary bool // hits the primary if one serves
	Seed    uint64
}

func (f Fault) String() string {
	who := fmt.Sprintf("pg%d", f.Node+1)
	if f.Primary {
		who = "the primary, or " + who
	}
	return fmt.Sprintf("%9.3fs %s %s (%d)", f.At.Seconds(), f.Kind, who, f.Seed)
}

func (p Plan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "noise %v, before growth %v, %s\n", p.Noise, p.Early, p.Length.Round(time.Millisecond))
	for _, f := range p.Faults {
		fmt.Fprintln(&b, f)
	}
	return b.String()
}

// DrawPlan makes the plan of a seed. It first draws which kinds of faults the run has, and how often: a run with few
// kinds finds more than one with a little of everything.
func DrawPlan(opt Options) Plan {
	m := &nemesis{rng: rand.New(rand.NewPCG(opt.Seed, 0x6e656d65736973))}
	p := Plan{Noise: m.chance(0.7), Early: m.chance(0.2) || opt.Early, Length: m.between(20*time.Second, 90*time.Second)}
	every := m.between(200*time.Millisecond, 8*time.Second)
	share := []float64{0.1, 0.3, 0.5}[m.rng.IntN(3)]
	var kinds []string
	for _, k := range faultKinds {
		if slices.Contains(opt.With, k.name) || (m.chance(share) && !slices.Contains(opt.Without, k.name)) {
			kinds = append(kinds, k.name)
		}
	}
	for _, k := range operatorKinds {
		if slices.Contains(opt.With, k.name) {
			kinds = append(kinds, k.name, k.name, k.name) // or few of them would fall between two faults
		}
	}
	if len(kinds) == 0 {
		kinds = []string{"kill"}
	}
	for at := m.between(0, 2*every); at < p.Length; at += m.between(every/10, 2*every) {
		p.Faults = append(p.Faults, Fault{
			At: at, Kind: kinds[m.rng.IntN(len(kinds))], Node: m.rng.IntN(opt.Data + opt.Witnesses + opt.Learners), Primary: m.chance(0.4), Seed: m.rng.Uint64() >> 32,
		})
	}
	return p
}

// Shrink looks for a shorter plan that fails in the same way. run runs one; most bounds the number of runs.
func Shrink(p Plan, rule string, most int, run func(Plan) error) (Plan, int) {
	tried := 0
	fails := func(q Plan) bool {
		if tried >= most {
			return false
		}
		tried++
		return ViolatedRule(run(q)) == rule
	}
	for size := (len(p.Faults) + 1) / 2; size >= 1; {
		cut := false
		for at := 0; at < len(p.Faults); {
			q := p
			q.Faults = slices.Delete(slices.Clone(p.Faults), at, min(at+size, len(p.Faults)))
			if fails(q) {
				p, cut = q, true
			} else {
				at += size
			}
		}
		if size == 1 && !cut {
			break
		}
		size = max(1, size/2)
	}
	if p.Noise {
		q := p
		q.Noise = false
		if fails(q) {
			p = q
		}
	}
	return p, tried
}
