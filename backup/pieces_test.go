// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

// meteredBucket counts the bytes that are written and read.
type meteredBucket struct {
	bucket.Bucket
	up, down  atomic.Int64
	noDeletes bool
	afterList func() // runs once
}

func (b *meteredBucket) Put(ctx context.Context, key string, r io.Reader, o bucket.Options) error {
	counted := &trackingReader{Reader: r}
	defer func() { b.up.Add(counted.bytes) }()
	return b.Bucket.Put(ctx, key, counted, o)
}

func (b *meteredBucket) Get(ctx context.Context, key string) (io.ReadCloser, bucket.Info, error) {
	r, info, err := b.Bucket.Get(ctx, key)
	b.down.Add(info.Size)
	return r, info, err
}

func (b *meteredBucket) List(ctx context.Context, prefix string) ([]bucket.Info, error) {
	if f := b.afterList; f != nil {
		b.afterList = nil
		defer f()
	}
	return b.Bucket.List(ctx, prefix)
}

func (b *meteredBucket) Delete(ctx context.Context, keys ...string) error {
	if b.noDeletes {
		return bucket.ErrForbidden
	}
	return b.Bucket.Delete(ctx, keys...)
}

const (
	trickleSegment = 1 << 17
	trickleName    = "000000010000000000000001"
)

// trickle is a primary whose segments 1 and 2 hold the same random bytes.
type trickle struct {
	*shipper
	t     *testing.T
	mem   *memBucket
	meter *meteredBucket
	wal   []byte
	used  int
	clock time.Time
}

func newTrickle(t *testing.T) *trickle {
	k := &trickle{t: t, mem: newMemBucket(), wal: make([]byte, trickleSegment), clock: noon}
	k.meter = &meteredBucket{Bucket: k.mem}
	k.shipper = &shipper{repo: &Repository{Facts{ID: "l", Segment: trickleSegment}, k.meter}, dir: t.TempDir(),
		lineage: lineage{Timeline: 1, segmentSize: trickleSegment}, now: func() time.Time { return k.clock }}
	rand.NewChaCha8([32]byte{}).Read(k.wal)
	for n := range uint64(2) {
		if err := os.WriteFile(filepath.Join(k.dir, k.lineage.segmentName(n+1)), k.wal, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return k
}

// write flushes and archives so many bytes in each interval.
func (k *trickle) write(sizes ...int) {
	k.t.Helper()
	for _, size := range sizes {
		k.used, k.clock = k.used+size, k.clock.Add(partialInterval)
		if _, err := k.step(k.t.Context(), cluster.LSN(trickleSegment+k.used)); err != nil {
			k.t.Fatal(err)
		}
	}
}

func (k *trickle) requireFile(path string, used int) {
	k.t.Helper()
	got, err := os.ReadFile(path)
	if err != nil || !bytes.Equal(got, slices.Concat(k.wal[:used], make([]byte, trickleSegment-used))) {
		k.t.Fatalf("the file has %d bytes of WAL, want the first %d: %v", len(bytes.TrimRight(got, "\x00")), used, err)
	}
}

func (k *trickle) requireRestored(used int) {
	k.t.Helper()
	to := filepath.Join(k.dir, "restored")
	if _, err := k.repo.newDownload(k.lineage, trickleName, to).run(k.t.Context()); err != nil {
		k.t.Fatal(err)
	}
	k.requireFile(to, used)
}

func (k *trickle) requireObjects(want ...string) {
	k.t.Helper()
	var got []string
	all, _ := k.mem.List(k.t.Context(), "l/part/")
	for _, o := range all {
		got = append(got, strings.TrimPrefix(o.Key, "l/part/00000001000000000000000"))
	}
	if !slices.Equal(got, want) {
		k.t.Fatalf("the pieces are %q, want %q", got, want)
	}
}

// TestTrickle: uploads stay near the size of the WAL, even if that does not compress (PROTOCOL 19.20).
func TestTrickle(t *testing.T) {
	k := newTrickle(t)
	for i := range 2*mergeEvery + 1 {
		if k.write(0x200); i%21 == 0 {
			k.requireRestored(k.used)
		}
	}
	if sent := k.meter.up.Load(); sent > int64(k.used)*21/10 {
		t.Errorf("%d bytes were sent for %d", sent, k.used)
	}
	k.requireObjects("1.00000000-00008000.zst", "1.00008000-00010000.zst", "1.00010000-00010200.zst")
	k.write(trickleSegment - k.used)
	k.requireObjects()
	k.requireRestored(trickleSegment)
}

func TestPiecesStayFew(t *testing.T) {
	var w tailWriter
	for to := int64(1); to < 300_000; to++ { // more than a month
		p, kept := w.nextPiece(to)
		if w.uploads, w.ends = w.uploads+1, append(w.ends[:kept], to); len(w.ends) >= 200 || to%(p.to-p.from) != 0 {
			t.Fatalf("%+v makes %d pieces", p, len(w.ends))
		}
	}
}

// TestPiecesAcrossUpdateAndRestart: the first piece of a writer replaces whatever was there, but not at once.
func TestPiecesAcrossUpdateAndRestart(t *testing.T) {
	k := newTrickle(t)
	k.padded = true
	k.write(16, 16)
	k.requireObjects("1.zst")
	k.requireRestored(32)
	k.padded = false
	k.write(16)
	k.requireObjects("1.00000000-00000030.zst", "1.zst")
	k.requireRestored(48)
	k.write(16)
	k.shipper = &shipper{repo: k.repo, dir: k.dir, lineage: k.lineage, now: k.now}
	k.write(16)
	k.requireRestored(80)
	k.write(0)
	k.requireObjects("1.00000000-00000050.zst")
}

func TestPiecesThatCannotBeDeleted(t *testing.T) {
	k := newTrickle(t)
	k.meter.noDeletes = true
	k.write(16, trickleSegment, 16, 16)
	k.requireObjects("1.00000000-00000010.zst", "2.zst")
}

// TestOverlappingPieces: an upload may arrive although it has failed. Other files in the folder are no pieces.
func TestOverlappingPieces(t *testing.T) {
	k := newTrickle(t)
	for _, p := range []piece{{0, 10}, {10, 20}, {10, 30}, {12, 14}, {25, 40}} {
		k.repo.putCompressed(t.Context(), k.repo.pieceKey(trickleName, p), bytes.NewReader(k.wal[p.from:p.to]), bucket.Options{})
	}
	for _, suffix := range []string{".00000028-00000030.zst~", ".28-30.zst", ".00000040-00000030.zst", ".00000028-7FFFFFFF.zst"} {
		k.mem.objects["l/part/"+trickleName+suffix] = []byte("x")
	}
	k.requireRestored(40)
}

func TestPiecesReplacedDuringDownload(t *testing.T) {
	k := newTrickle(t)
	k.write(16, 16)
	k.meter.afterList = func() { k.resend = true; k.write(16, 0) }
	k.requireRestored(48)
	k.meter.afterList = func() { k.write(trickleSegment) }
	k.requireRestored(trickleSegment)
}

// TestLostPiece: it is an error, but the WAL before it serves a target that accepts the loss (PROTOCOL 19.20).
func TestLostPiece(t *testing.T) {
	for _, how := range []string{"missing", "truncated", "of another size"} {
		t.Run(how, func(t *testing.T) {
			k := newTrickle(t)
			k.write(100, 50, 100)
			key := k.repo.pieceKey(trickleName, piece{100, 150})
			switch objects := k.mem.objects; how {
			case "missing":
				delete(objects, key)
			case "truncated":
				objects[key] = objects[key][:30]
			default:
				objects[key] = objects[k.repo.pieceKey(trickleName, piece{0, 100})]
			}
			to := filepath.Join(t.TempDir(), "got")
			for _, toEnd := range []bool{true, false} {
				f := newFetcher(k.repo, k.lineage, t.TempDir())
				f.toEnd = toEnd
				err := f.deliver(t.Context(), trickleName, to)
				if d := f.damaged.Load(); (err != nil) != toEnd || errors.Is(err, errAbsent) || d == nil || d.Key != key {
					t.Fatalf("to the end: %t: %v, %v", toEnd, err, d)
				}
			}
			k.requireFile(to, 100)
			k.lineage.Timeline, k.lineage.Before = 2, cluster.History{{Timeline: 1, Switch: trickleSegment + 90}}
			k.requireRestored(90) // what follows the switchpoint does not matter
		})
	}
}

// TestAuditOfPieces: only the writer knows of the last piece, but anyone sees a hole.
func TestAuditOfPieces(t *testing.T) {
	for i := range 3 {
		synctest.Test(t, func(t *testing.T) {
			l := newAuditLab(t, "")
			for range 2 {
				l.write(8)
				l.run(2 * partialInterval)
			}
			lost := slices.DeleteFunc(l.objects(), func(o bucket.Info) bool { return !strings.Contains(o.Key, "/part/") })[i].Key
			l.lose(lost)
			if _, err := PlanRestore(t.Context(), l.open(""), RecoveryTarget{}); i < 2 && (err == nil || !strings.Contains(err.Error(), lost)) {
				t.Errorf("without %s: %v", lost, err)
			}
			l.within(auditInterval, "the loss to be noticed", func() bool { return strings.Contains(l.status().AllProblems().Trouble().String(), lost) })
			l.within(time.Minute, "the repair", l.healthy)
			if l.requireWhole(""); l.taken != 1 {
				t.Errorf("%d base backups", l.taken)
			}
		})
	}
}

// TestMirrorReadsOnlyNewPieces also has it stop at a hole, until that is repaired.
func TestMirrorReadsOnlyNewPieces(t *testing.T) {
	k, dir := newTrickle(t), t.TempDir()
	m := NewMirror(k.repo)
	follow := func(used int, fails bool) {
		t.Helper()
		if err := errors.Join(m.Refresh(t.Context()), m.Copy(t.Context(), dir, trickleSegment, 1<<30)); (err != nil) != fails {
			t.Fatal(err)
		}
		k.requireFile(filepath.Join(dir, trickleName), used)
	}
	for range 10 {
		k.write(1000)
		follow(k.used, false)
	}
	if up, down := k.meter.up.Load(), k.meter.down.Load(); down != up {
		t.Errorf("%d bytes were read of %d", down, up)
	}
	k.write(1000, 1000, 1000)
	delete(k.mem.objects, k.repo.pieceKey(trickleName, piece{11000, 12000}))
	follow(11000, true)
	k.resend = true
	k.write(0)
	follow(13000, false)
	k.write(trickleSegment, 0)
	follow(trickleSegment, false)
	k.requireFile(filepath.Join(dir, k.lineage.segmentName(2)), 13000)
}
