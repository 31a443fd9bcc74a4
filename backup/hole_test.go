// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// memory is a bucket that may be away.
type memory struct {
	mu      sync.Mutex
	objects map[string][]byte
	sums    map[string]string
	away    bool
	at      time.Time // when all objects were written
}

var errAway = errors.New("the bucket is away")

func newMemory() *memory { return &memory{objects: map[string][]byte{}, sums: map[string]string{}} }

func (m *memory) Put(_ context.Context, key string, r io.Reader, o bucket.Options) error {
	text, err := io.ReadAll(r)
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case err != nil:
		return err
	case m.away:
		return errAway
	case o.Once && m.objects[key] != nil:
		return bucket.ErrExists
	}
	m.objects[key], m.sums[key] = text, o.Sum
	return nil
}

func (m *memory) Get(ctx context.Context, key string) (io.ReadCloser, bucket.Info, error) {
	i, err := m.Head(ctx, key)
	if err != nil {
		return nil, i, err
	}
	return io.NopCloser(bytes.NewReader(m.objects[key])), i, nil
}

func (m *memory) Head(_ context.Context, key string) (bucket.Info, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.away:
		return bucket.Info{}, errAway
	case m.objects[key] == nil:
		return bucket.Info{}, bucket.ErrNotFound
	}
	return bucket.Info{Key: key, Size: int64(len(m.objects[key])), Sum: m.sums[key]}, nil
}

func (m *memory) List(_ context.Context, prefix string) (out []bucket.Info, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.away {
		return nil, errAway
	}
	for _, k := range slices.Sorted(maps.Keys(m.objects)) {
		if strings.HasPrefix(k, prefix) {
			out = append(out, bucket.Info{Key: k, Modified: m.at})
		}
	}
	return out, nil
}

func (m *memory) Delete(_ context.Context, keys ...string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.away {
		return errAway
	}
	for _, k := range keys {
		delete(m.objects, k)
	}
	return nil
}

func (m *memory) String() string { return "memory" }

// world is a cluster of nodes that have nothing but WAL, in very small files. Each byte tells its timeline.
type world struct {
	t       *testing.T
	dice    *rand.Rand
	bucket  *memory
	line    *Line
	nodes   []*holder
	primary int
	of      lineage
	clock   time.Time
	lost    map[uint64]bool // files that were only on volumes which are gone
}

// holder is one node.
type holder struct {
	dir  string
	end  cluster.LSN // of its WAL
	slot cluster.LSN // it keeps what is behind
	s    *shipper
}

const tiny = 64

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{t: t, dice: rand.New(rand.NewPCG(seed, 1)), bucket: newMemory(), clock: time.Unix(1e9, 0), lost: map[uint64]bool{}, of: lineage{Timeline: 1, segment: tiny}}
	w.line = &Line{Facts{ID: "l", Segment: tiny}, w.bucket}
	top := t.TempDir()
	for i := range 3 {
		n := &holder{dir: filepath.Join(top, fmt.Sprint(i)), end: tiny, slot: tiny}
		if err := os.Mkdir(n.dir, 0o700); err != nil {
			t.Fatal(err)
		}
		w.nodes = append(w.nodes, n)
	}
	return w
}

// content is what a file of the present history holds, up to end.
func (w *world) content(n uint64, end cluster.LSN) []byte {
	b := make([]byte, tiny)
	for i := range b {
		at := w.of.start(n) + cluster.LSN(i)
		if at >= end {
			break
		}
		t := w.of.Timeline
		for j := len(w.of.Before) - 1; j >= 0 && at < w.of.Before[j].Switch; j-- {
			t = w.of.Before[j].Timeline
		}
		b[i] = byte(t)
	}
	return b
}

// write gives a node the WAL up to end.
func (w *world) write(n *holder, end cluster.LSN) {
	for i := w.of.number(n.end); i <= w.of.number(end); i++ {
		if err := os.WriteFile(filepath.Join(n.dir, w.of.name(i)), w.content(i, end), 0o600); err != nil {
			w.t.Fatal(err)
		}
	}
	n.end = end
}

func (w *world) oldest(n *holder) cluster.LSN {
	at, err := wal.Oldest(n.dir, tiny)
	if err != nil {
		w.t.Fatal(err)
	}
	return at
}

// recycle deletes the files that the slot does not keep.
func (w *world) recycle(n *holder) {
	files, _ := filepath.Glob(filepath.Join(n.dir, "*"))
	for _, f := range files {
		if _, i, ok := w.of.parse(filepath.Base(f)); ok && i < w.of.number(n.slot) {
			_ = os.Remove(f)
		}
	}
}

func (w *world) shipper(n *holder) *shipper {
	if n.s == nil {
		n.s = &shipper{line: w.line, dir: n.dir, of: w.of, now: func() time.Time { return w.clock }}
	}
	return n.s
}

// ship lets the primary send one file, and the standbys what it lacks. Slots move as the primary tells.
func (w *world) ship() {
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
	for ; s.hole && next < s.next; next++ {
		w.lost[next] = true
		for _, n := range w.nodes {
			if _, err := os.Stat(filepath.Join(n.dir, w.of.name(next))); err == nil && n.end >= w.of.start(next+1) {
				w.t.Errorf("%s is given up, and %s has it", w.of.name(next), n.dir)
			}
		}
	}
	s.hole = false
	for i, n := range w.nodes {
		if i != w.primary && s.lacks.To != 0 && w.dice.IntN(2) == 0 {
			_, _ = w.shipper(n).help(w.t.Context(), s.lacks, n.end)
		}
		if s.known && w.dice.IntN(2) == 0 {
			n.slot = max(n.slot, min(s.of.start(s.next), n.end))
		}
	}
}

// failover makes another node the primary, on a new timeline. The old one had more, which nobody has acknowledged.
func (w *world) failover() {
	old := w.nodes[w.primary]
	w.write(old, old.end+cluster.LSN(w.dice.IntN(3*tiny)))
	for range w.dice.IntN(4) { // it sends that too, before it dies
		_, _ = w.shipper(old).step(w.t.Context(), old.end, 0)
	}
	best := -1
	for i, n := range w.nodes {
		if i != w.primary && (best < 0 || n.end > w.nodes[best].end) {
			best = i
		}
	}
	p := w.nodes[best]
	w.of.Before = append(slices.Clone(w.of.Before), cluster.HistoryEntry{Timeline: w.of.Timeline, Switch: p.end})
	w.of.Timeline += 2
	w.primary = best
	for _, n := range w.nodes {
		n.s = nil
		if n.end > p.end { // rewound
			n.end, n.slot = p.end, min(n.slot, p.end)
		}
	}
	w.write(p, p.end+1)
}

// replace gives a node an empty volume, and copies the data anew: it has no WAL from before.
func (w *world) replace(i int) {
	n := w.nodes[i]
	files, _ := filepath.Glob(filepath.Join(n.dir, "*"))
	for _, f := range files {
		_ = os.Remove(f)
	}
	start := w.of.start(w.of.number(w.nodes[w.primary].end))
	n.end, n.slot, n.s = start, start, nil
	w.write(n, w.nodes[w.primary].end)
}

func (w *world) event() {
	p := w.nodes[w.primary]
	switch w.dice.IntN(40) {
	case 0:
		w.failover()
	case 1, 2:
		w.bucket.away = !w.bucket.away
	case 3:
		if i := w.dice.IntN(3); i != w.primary {
			w.replace(i)
		}
	case 4, 5, 6, 7, 8, 9:
		w.write(p, p.end+cluster.LSN(w.dice.IntN(tiny)))
	case 10, 11, 12, 13, 14, 15:
		if n := w.nodes[w.dice.IntN(3)]; n != p {
			w.write(n, p.end)
		}
	case 16, 17, 18:
		w.recycle(w.nodes[w.dice.IntN(3)])
	default:
		w.ship()
	}
}

// holes lists the files of the history that the archive lacks behind its first one, or has with another content.
func (w *world) holes() (out []string) {
	first := uint64(0)
	for w.bucket.objects[w.line.walKey(w.of.name(first))] == nil {
		first++
	}
	for n := first; n < w.of.number(w.nodes[w.primary].end); n++ {
		if w.lost[n] {
			continue
		}
		r, err := w.line.get(w.t.Context(), w.line.walKey(w.of.name(n)))
		if err != nil {
			out = append(out, w.of.name(n)+": "+err.Error())
			continue
		}
		text, err := io.ReadAll(r)
		if err != nil || !bytes.Equal(text, w.content(n, ^cluster.LSN(0))) {
			out = append(out, fmt.Sprintf("%s: %v, %v", w.of.name(n), text, err))
		}
	}
	return out
}

// TestNoHole: whatever happens to the nodes and the bucket, the archive gets all WAL of the history at last, unless every volume that had it is
// gone (PROTOCOL 19.3).
func TestNoHole(t *testing.T) {
	for seed := range uint64(60) {
		w := newWorld(t, seed)
		for range 400 {
			w.event()
		}
		w.bucket.away = false
		for range 300 {
			w.ship()
		}
		if holes := w.holes(); len(holes) > 0 {
			t.Fatalf("seed %d: %d of %d files: %s", seed, len(holes), w.of.number(w.nodes[w.primary].end), strings.Join(holes[:min(3, len(holes))], "\n"))
		}
	}
}
