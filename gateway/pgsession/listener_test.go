// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// xidModel assigns XIDs and takes snapshots as Postgres does.
type xidModel struct {
	next, xmax     uint64
	running, ended []uint64
}

func (m *xidModel) play(rng *rand.Rand) {
	for range rng.IntN(12) {
		if len(m.running) == 0 || rng.IntN(2) == 0 {
			m.running, m.next = append(m.running, m.next), m.next+1
			continue
		}
		i := rng.IntN(len(m.running))
		m.ended, m.xmax = append(m.ended, m.running[i]), max(m.xmax, m.running[i]+1)
		m.running = slices.Delete(m.running, i, i+1)
	}
}

func (m *xidModel) snapshot() string {
	var listed []string
	for _, xid := range m.running {
		if xid < m.xmax {
			listed = append(listed, fmt.Sprint(xid))
		}
	}
	return fmt.Sprintf("%d:%d:%s", slices.Min(append([]uint64{m.xmax}, m.running...)), m.xmax, strings.Join(listed, ","))
}

// TestEndedBetween: two snapshots show exactly the transactions that a listener may have missed (PROTOCOL 16.20).
func TestEndedBetween(t *testing.T) {
	for seed := range uint64(*seeds) {
		rng := rand.New(rand.NewPCG(seed, 1))
		first := 1<<32 - 8 + rng.Uint64N(16)
		m := xidModel{next: first, xmax: first}
		m.play(rng)
		earlier := m.snapshot()
		m.ended = nil
		m.play(rng)
		slices.Sort(m.ended)
		if got, known := endedBetween(earlier, m.snapshot()); !known || !slices.Equal(got, m.ended) {
			t.Fatalf("seed %d: between %s and %s: %v (%t), want %v", seed, earlier, m.snapshot(), got, known, m.ended)
		}
	}
	for _, later := range []string{"8:8:", "9:9000:", "", "9:9", "9:x:", "9:12:,10"} {
		if got, known := endedBetween("9:9:", later); known {
			t.Errorf("%q counts as a proof, with %v", later, got)
		}
	}
}
