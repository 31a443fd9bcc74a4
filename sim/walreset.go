// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// resetWAL runs pg_resetwal on a stopped node. Like a wipe, it takes a copy away, so it happens only if the others cover.
// In async mode, that says nothing about how far they are behind.
func (m *nemesis) resetWAL(n *node) {
	d := n.vol.pg
	if d.kind != cluster.DiskPresent || d.working || !m.w.coveredWithout(n) {
		return
	}
	if !m.w.check.isSynchronous() && m.w.Healthy() != "" {
		return
	}
	if m.chance(0.5) { // a power cut, after which all start together
		at := m.randomDelay()
		for _, o := range m.w.nodes {
			o.kill()
			m.w.after(at, o.start)
		}
	} else {
		m.kill(n)
	}
	d.resetWAL(m.w, m.rng.IntN(200))
	m.w.note(string(n.name), "wal reset: it ends at %s", d.end())
}

// resetWAL drops up to lose records, as if the last checkpoint was before them, and begins a new WAL in the next segment.
// The directory then looks cleanly shut down.
func (d *dataDir) resetWAL(w *World, lose int) {
	keep := len(d.recs)
	for keep > 1 && d.recs[keep-1].tl > d.controlTL { // no checkpoint has followed these promotions
		keep--
	}
	for ; lose > 0 && keep > 1 && d.recs[keep-2].tl == d.controlTL; lose-- {
		keep--
	}
	const checkpointEnd = 0xA0 // within its segment
	segment := d.recs[keep-1].end&^(walSegment-1) + walSegment
	d.recs = append(slices.Clone(d.recs[:keep]),
		walRecord{tl: d.controlTL, end: segment, uid: w.nextUID()}, // stands for the gap
		walRecord{tl: d.controlTL, end: segment + checkpointEnd, uid: w.nextUID()})
	d.flushed, d.removed, d.firstEnd = len(d.recs), keep+1, segment+checkpointEnd
	d.crashed, d.tampered = false, true
}
