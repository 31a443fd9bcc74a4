// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// TestDamagedObject: a corrupt object fails a restore to latest, which names it, and ends any other recovery (PROTOCOL
// 19.9).
func TestDamagedObject(t *testing.T) {
	packedAs := func(text string) []byte {
		b, _ := io.ReadAll(compress(strings.NewReader(text)))
		return b
	}
	for what, change := range map[string]func([]byte) []byte{
		"empty":         func(b []byte) []byte { return b[:0] },
		"cut":           func(b []byte) []byte { return b[:len(b)-5] },
		"a byte":        func(b []byte) []byte { b[len(b)-1]++; return b },
		"other content": func([]byte) []byte { return packedAs(strings.Repeat("x", tinySegment)) },
	} {
		w := newWALSim(t, 1)
		w.write(w.nodes[0], 5*tinySegment)
		for range 6 {
			w.ship()
		}
		name := w.lineage.segmentName(2)
		key := w.repo.walKey(name)
		w.bucket.objects[key] = change(w.bucket.objects[key])
		for _, all := range []bool{true, false} {
			f := newFetcher(w.repo, w.lineage, t.TempDir())
			f.toEnd = all
			err := f.deliver(t.Context(), name, filepath.Join(t.TempDir(), "got"))
			if d := f.damaged.Load(); err == nil || errors.Is(err, errAbsent) == all || d == nil || d.Key != key {
				t.Errorf("%s, all %t: %v, %v", what, all, err, d)
			}
			for _, g := range f.downloads {
				<-g.done
			}
		}
	}
	err := newWALSim(t, 1).repo.readWAL(iotest.ErrReader(io.ErrUnexpectedEOF), "key", "", tinySegment, func(io.Reader) error { return nil })
	if err == nil || asDamage(err) != nil {
		t.Errorf("a connection that breaks: %v", err)
	}
}

// TestPartialFails: a failed partial restore does not suggest partial.
func TestPartialFails(t *testing.T) {
	for all, want := range map[bool]string{true: "=partial", false: "before this base backup, " + noon.UTC().Format(time.RFC3339)} {
		if err := (&RestorePlan{Base: BaseBackup{Ended: noon}, toEnd: all}).damageError(DamageError{}); !strings.Contains(err.Error(), want) {
			t.Errorf("all %t: %v", all, err)
		}
	}
}

// TestMissingChecksum: an object that has lost its checksum, as in a copy of the bucket, is compared by its content.
func TestMissingChecksum(t *testing.T) {
	w := newWALSim(t, 1)
	put := func(text string) error {
		defer clear(w.bucket.sums)
		return w.repo.putCompressed(t.Context(), "key", strings.NewReader(text), bucket.Options{Once: true, Sum: checksum([]byte(text))})
	}
	if first, same, other := put("a"), put("a"), put("b"); first != nil || same != nil || !errors.Is(other, errForeignWriter) {
		t.Errorf("new: %v; the same: %v; another one: %v", first, same, other)
	}
}
