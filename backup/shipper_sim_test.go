// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// walSim simulates a cluster whose nodes have only WAL, in tiny segments. Each byte holds its timeline ID.
type walSim struct {
	t       *testing.T
	rng     *rand.Rand
	bucket  *memBucket
	repo    *Repository
	nodes   []*simNode
	primary int
	lineage lineage
	clock   time.Time
	lost    map[uint64]bool // segments that existed only on lost volumes
}

// simNode is one node.
type simNode struct {
	dir  string
	end  cluster.LSN // of its WAL
	slot cluster.LSN // restart LSN of the archive slot
	s    *shipper
}

const tinySegment = 64

func newWALSim(t *testing.T, seed uint64) *walSim {
	w := &walSim{t: t, rng: rand.New(rand.NewPCG(seed, 1)), bucket: newMemBucket(), clock: time.Unix(1e9, 0), lost: map[uint64]bool{}, lineage: lineage{Timeline: 1, segmentSize: tinySegment}}
	w.repo = &Repository{Facts{ID: "l", Segment: tinySegment}, w.bucket}
	top := t.TempDir()
	for i := range 3 {
		n := &simNode{dir: filepath.Join(top, fmt.Sprint(i)), end: tinySegment, slot: tinySegment}
		if err := os.Mkdir(n.dir, 0o700); err != nil {
			t.Fatal(err)
		}
		w.nodes = append(w.nodes, n)
	}
	return w
}

// content returns segment n of the current lineage, up to end.
func (w *walSim) content(n uint64, end cluster.LSN) []byte {
	b := make([]byte, tinySegment)
	for i := range b {
		at := w.lineage.segmentStart(n) + cluster.LSN(i)
		if at >= end {
			break
		}
		t := w.lineage.Timeline
		for j := len(w.lineage.Before) - 1; j >= 0 && at < w.lineage.Before[j].Switch; j-- {
			t = w.lineage.Before[j].Timeline
		}
		b[i] = byte(t)
	}
	return b
}

// write gives a node the WAL up to end.
func (w *walSim) write(n *simNode, end cluster.LSN) {
	for i := w.lineage.segmentNo(n.end); i <= w.lineage.segmentNo(end); i++ {
		if err := os.WriteFile(filepath.Join(n.dir, w.lineage.segmentName(i)), w.content(i, end), 0o600); err != nil {
			w.t.Fatal(err)
		}
	}
	n.end = end
}

func (w *walSim) oldest(n *simNode) cluster.LSN {
	at, err := wal.Oldest(n.dir, tinySegment)
	if err != nil {
		w.t.Fatal(err)
	}
	return at
}

// recycle deletes the segments that the slot does not retain.
func (w *walSim) recycle(n *simNode) {
	files, _ := filepath.Glob(filepath.Join(n.dir, "*"))
	for _, f := range files {
		if _, i, ok := w.lineage.parseSegment(filepath.Base(f)); ok && i < w.lineage.segmentNo(n.slot) {
			_ = os.Remove(f)
		}
	}
}

func (w *walSim) shipper(n *simNode) *shipper {
	if n.s == nil {
		n.s = &shipper{repo: w.repo, dir: n.dir, lineage: w.lineage, now: func() time.Time { return w.clock }}
	}
	return n.s
}

// ship lets the primary archive one segment, and the standbys those it lacks. Slots advance as the primary reports.
func (w *walSim) ship() {
	w.clock = w.clock.Add(time.Second)
	p := w.nodes[w.primary]
	s := w.shipper(p)
	next := s.next
	var others []cluster.LSN
	for i, n := range w.nodes {
		if i != w.primary {
			others = append(others, w.oldest(n))
		}
	}
	_, _ = s.step(w.t.Context(), p.end, others...)
	for ; s.skipped && next < s.next; next++ {
		w.lost[next] = true
		for _, n := range w.nodes {
			if _, err := os.Stat(filepath.Join(n.dir, w.lineage.segmentName(next))); err == nil && n.end >= w.lineage.segmentStart(next+1) {
				w.t.Errorf("%s is given up, and %s has it", w.lineage.segmentName(next), n.dir)
			}
		}
	}
	s.skipped = false
	for i, n := range w.nodes {
		if i != w.primary && s.missing.To != 0 && w.rng.IntN(2) == 0 {
			_, _ = w.shipper(n).shipForPrimary(w.t.Context(), s.missing, n.end)
		}
		if s.initialized && w.rng.IntN(2) == 0 {
			n.slot = max(n.slot, min(s.lineage.segmentStart(s.next), n.end))
		}
	}
}

// failover promotes another node, on a new timeline. The old primary has further, unacknowledged WAL.
func (w *walSim) failover() {
	old := w.nodes[w.primary]
	w.write(old, old.end+cluster.LSN(w.rng.IntN(3*tinySegment)))
	for range w.rng.IntN(4) { // it archives that too before it dies
		_, _ = w.shipper(old).step(w.t.Context(), old.end, 0)
	}
	best := -1
	for i, n := range w.nodes {
		if i != w.primary && (best < 0 || n.end > w.nodes[best].end) {
			best = i
		}
	}
	p := w.nodes[best]
	w.lineage.Before = append(slices.Clone(w.lineage.Before), cluster.HistoryEntry{Timeline: w.lineage.Timeline, Switch: p.end})
	w.lineage.Timeline += 2
	w.primary = best
	for _, n := range w.nodes {
		n.s = nil
		if n.end > p.end { // rewound
			n.end, n.slot = p.end, min(n.slot, p.end)
		}
	}
	w.write(p, p.end+1)
}

// reclone gives a node an empty volume and clones it again, so it has no earlier WAL.
func (w *walSim) reclone(i int) {
	n := w.nodes[i]
	files, _ := filepath.Glob(filepath.Join(n.dir, "*"))
	for _, f := range files {
		_ = os.Remove(f)
	}
	start := w.lineage.segmentStart(w.lineage.segmentNo(w.nodes[w.primary].end))
	n.end, n.slot, n.s = start, start, nil
	w.write(n, w.nodes[w.primary].end)
}

func (w *walSim) randomEvent() {
	p := w.nodes[w.primary]
	switch w.rng.IntN(40) {
	case 0:
		w.failover()
	case 1, 2:
		w.bucket.unreachable = !w.bucket.unreachable
	case 3:
		if i := w.rng.IntN(3); i != w.primary {
			w.reclone(i)
		}
	case 4, 5, 6, 7, 8, 9:
		w.write(p, p.end+cluster.LSN(w.rng.IntN(tinySegment)))
	case 10, 11, 12, 13, 14, 15:
		if n := w.nodes[w.rng.IntN(3)]; n != p {
			w.write(n, p.end)
		}
	case 16, 17, 18:
		w.recycle(w.nodes[w.rng.IntN(3)])
	default:
		w.ship()
	}
}

// gaps lists the segments of the lineage, after the first archived one, that are missing or have wrong content.
func (w *walSim) gaps() (out []string) {
	first := uint64(0)
	for w.bucket.objects[w.repo.walKey(w.lineage.segmentName(first))] == nil {
		first++
	}
	for n := first; n < w.lineage.segmentNo(w.nodes[w.primary].end); n++ {
		if w.lost[n] {
			continue
		}
		r, err := w.repo.openCompressed(w.t.Context(), w.repo.walKey(w.lineage.segmentName(n)))
		if err != nil {
			out = append(out, w.lineage.segmentName(n)+": "+err.Error())
			continue
		}
		text, err := io.ReadAll(r)
		if err != nil || !bytes.Equal(text, w.content(n, ^cluster.LSN(0))) {
			out = append(out, fmt.Sprintf("%s: %v, %v", w.lineage.segmentName(n), text, err))
		}
	}
	return out
}

// TestNoWALGap: whatever happens to the nodes and the bucket, the archive eventually gets all WAL of the lineage, unless
// every volume that had it is gone (PROTOCOL 19.3).
func TestNoWALGap(t *testing.T) {
	for seed := range uint64(60) {
		w := newWALSim(t, seed)
		for range 400 {
			w.randomEvent()
		}
		w.bucket.unreachable = false
		for range 300 {
			w.ship()
		}
		if holes := w.gaps(); len(holes) > 0 {
			t.Fatalf("seed %d: %d of %d files: %s", seed, len(holes), w.lineage.segmentNo(w.nodes[w.primary].end), strings.Join(holes[:min(3, len(holes))], "\n"))
		}
	}
}
