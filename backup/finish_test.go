// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// TestLastToSend: of the nodes that stop, the one that was elected last archives the last WAL, and so does the writer before it (PROTOCOL 19.14).
func TestLastToSend(t *testing.T) {
	served := Scene{Cluster: "c", Primary: true, Epoch: 2, Timeline: 2, End: 7}
	for _, c := range []struct {
		name          string
		last, reigned Scene
		wrote, want   bool
	}{
		{"elected, and never seen to serve", Scene{Cluster: "c", Epoch: 2, Timeline: 2, Elected: true}, Scene{}, false, true},
		{"it has handed over", Scene{Cluster: "c", Epoch: 3, Timeline: 3}, served, true, true},
		{"it has handed over before it might write", Scene{Cluster: "c", Epoch: 3, Timeline: 3}, served, false, false},
		{"it wrote long ago", Scene{Cluster: "c", Epoch: 4, Timeline: 4}, served, true, false},
		{"a standby", Scene{Cluster: "c", Epoch: 2, Timeline: 2}, Scene{}, false, false},
	} {
		c.last.Stopped = true
		if at, send := lastToSend(c.last, c.reigned, c.wrote); send != c.want || send && (!at.Primary || at.Timeline != 2 || at.End != 0) {
			t.Errorf("%s: %t, %+v", c.name, send, at)
		}
	}
}

// hanging never confirms a write.
type hanging struct{ *memory }

func (hanging) Put(ctx context.Context, _ string, _ io.Reader, _ bucket.Options) error {
	<-ctx.Done()
	return ctx.Err()
}

// TestFinishWithoutBucket: a bucket that does not answer holds up a stop for answerLimit, and no longer.
func TestFinishWithoutBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, began := idle(t), time.Now()
		a.Bucket = hanging{newMemory()}
		a.See(Scene{Cluster: "0123456789abcdef", Timeline: 1, Stopped: true, Elected: true})
		if err := a.Finish(t.Context()); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != answerLimit {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
	})
}

// TestCopyAsksAtItsStop: a copy that is stopped in its first seconds sends nothing if the original objects.
func TestCopyAsksAtItsStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		at := Scene{Cluster: "0123456789abcdef", Primary: true, Timeline: 1}
		original := idle(t)
		original.See(at)
		if err := turnOf(t, original, at); err != nil {
			t.Fatal(err)
		}
		go func() {
			for last := ""; t.Context().Err() == nil; wait(t.Context(), nil, objectEvery+time.Millisecond) {
				original.object(t.Context(), &last)
			}
		}()
		copied := besideOf(t, original)
		copied.See(Scene{Cluster: at.Cluster, Timeline: 1, End: 1 << 24, Stopped: true, Elected: true})
		if err := copied.Finish(t.Context()); !errors.Is(err, errCopy) {
			t.Errorf("it goes on to send: %v", err)
		}
	})
}
