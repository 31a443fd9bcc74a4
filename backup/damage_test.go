// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// TestDamagedObject: an object that is not what was sent fails a restore of all WAL by its name, and ends any other (PROTOCOL 19.9).
func TestDamagedObject(t *testing.T) {
	packedAs := func(text string) []byte {
		b, _ := io.ReadAll(pack(strings.NewReader(text)))
		return b
	}
	for what, change := range map[string]func([]byte) []byte{
		"empty":         func(b []byte) []byte { return b[:0] },
		"cut":           func(b []byte) []byte { return b[:len(b)-5] },
		"a byte":        func(b []byte) []byte { b[len(b)-1]++; return b },
		"other content": func([]byte) []byte { return packedAs(strings.Repeat("x", tiny)) },
	} {
		w := newWorld(t, 1)
		w.write(w.nodes[0], 5*tiny)
		for range 6 {
			w.ship()
		}
		name := w.of.name(2)
		key := w.line.walKey(name)
		w.bucket.objects[key] = change(w.bucket.objects[key])
		for _, all := range []bool{true, false} {
			f := newFetcher(w.line, w.of, t.TempDir())
			f.all = all
			err := f.give(t.Context(), name, filepath.Join(t.TempDir(), "got"))
			if d := f.damaged.Load(); err == nil || errors.Is(err, errAbsent) == all || d == nil || d.Key != key {
				t.Errorf("%s, all %t: %v, %v", what, all, err, d)
			}
			for _, g := range f.ahead {
				<-g.done
			}
		}
	}
	err := newWorld(t, 1).line.readWAL(iotest.ErrReader(io.ErrUnexpectedEOF), "key", "", tiny, func(io.Reader) error { return nil })
	if err == nil || asDamage(err) != nil {
		t.Errorf("a connection that breaks: %v", err)
	}
}

// TestPartialFails: who has tried partial is not told to try it.
func TestPartialFails(t *testing.T) {
	for all, want := range map[bool]string{true: "=partial", false: "before this base backup, " + noon.UTC().Format(time.RFC3339)} {
		if err := (&Point{Base: Base{Ended: noon}, all: all}).failedAt(DamageError{}); !strings.Contains(err.Error(), want) {
			t.Errorf("all %t: %v", all, err)
		}
	}
}

// TestNoSum: an object that has lost its checksum, as in a copy of the bucket, is compared by its content.
func TestNoSum(t *testing.T) {
	w := newWorld(t, 1)
	put := func(text string) error {
		defer clear(w.bucket.sums)
		return w.line.put(t.Context(), "key", strings.NewReader(text), bucket.Options{Once: true, Sum: sumOf([]byte(text))})
	}
	if first, same, other := put("a"), put("a"), put("b"); first != nil || same != nil || !errors.Is(other, errOther) {
		t.Errorf("new: %v; the same: %v; another one: %v", first, same, other)
	}
}

// completing is a bucket in which a file of WAL becomes complete just after somebody has asked for it.
type completing struct {
	*memory
	key   string
	whole []byte
}

func (c completing) Get(ctx context.Context, key string) (io.ReadCloser, bucket.Info, error) {
	defer func() { c.objects[c.key] = c.whole }()
	return c.memory.Get(ctx, key)
}

// TestCompletedMeanwhile: a restore beside a running cluster does not miss the file whose part has just been deleted.
func TestCompletedMeanwhile(t *testing.T) {
	w := newWorld(t, 1)
	w.write(w.nodes[0], 5*tiny)
	for range 6 {
		w.ship()
	}
	name := w.of.name(2)
	key := w.line.walKey(name)
	w.line.bucket = completing{w.bucket, key, w.bucket.objects[key]}
	delete(w.bucket.objects, key)
	if _, err := newFetcher(w.line, w.of, t.TempDir()).fetchOnce(t.Context(), name, filepath.Join(t.TempDir(), "got")); err != nil {
		t.Error(err)
	}
}
