// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// distantBucket delays each Put.
type distantBucket struct {
	*memBucket
	delay func(key string) error
}

func (b distantBucket) Put(ctx context.Context, key string, r io.Reader, o bucket.Options) error {
	if err := b.delay(key); err != nil {
		return err
	}
	return b.memBucket.Put(ctx, key, r, o)
}

// TestParallelUploads: segments are uploaded side by side, and none appears after one that is slow and then fails
// (PROTOCOL 19.3).
func TestParallelUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWALSim(t, 1)
		p, failing := w.nodes[0], w.repo.walKey(w.lineage.segmentName(17))
		w.write(p, 30*tinySegment)
		w.repo.bucket = distantBucket{w.bucket, func(key string) error {
			if time.Sleep(time.Second); key != failing {
				return nil
			}
			time.Sleep(time.Second)
			return errUnreachable
		}}
		s, began := w.shipper(p), time.Now()
		if _, err := s.step(t.Context(), p.end); !errors.Is(err, errUnreachable) || s.next != 17 || time.Since(began) > 4*time.Second {
			t.Errorf("at segment %d after %s: %v", s.next, time.Since(began), err)
		}
		if names, _ := w.repo.listWAL(t.Context()); len(names) != 16 || slices.Max(names) != w.lineage.segmentName(16) {
			t.Errorf("the archive has %s", names)
		}
	})
}

// TestSlowLink: uploads that take long are made one at a time, until the link is fast again.
func TestSlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWALSim(t, 1)
		p, delay := w.nodes[0], time.Minute
		w.write(p, 60*tinySegment)
		w.repo.bucket = distantBucket{w.bucket, func(string) error { time.Sleep(delay); return nil }}
		s := w.shipper(p)
		s.initialized, s.next = true, 1
		var batches []uint64
		for i := range 8 {
			if i == 4 {
				delay = batchTime
			}
			before := s.next
			s.step(t.Context(), p.end)
			batches = append(batches, s.next-before)
		}
		if !slices.Equal(batches, []uint64{8, 4, 2, 1, 1, 2, 4, 8}) {
			t.Errorf("batches of %v", batches)
		}
	})
}
