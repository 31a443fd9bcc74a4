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

// TestFinalWALDuty: at shutdown the node elected last archives the last WAL, and so does the previous writer (PROTOCOL
// 19.14).
func TestFinalWALDuty(t *testing.T) {
	served := ClusterState{Cluster: "c", Primary: true, Epoch: 2, Timeline: 2, End: 7}
	for _, c := range []struct {
		name              string
		last, lastPrimary ClusterState
		wrote, want       bool
	}{
		{"elected, and never seen to serve", ClusterState{Cluster: "c", Epoch: 2, Timeline: 2, Elected: true}, ClusterState{}, false, true},
		{"it has handed over", ClusterState{Cluster: "c", Epoch: 3, Timeline: 3}, served, true, true},
		{"it has handed over before it might write", ClusterState{Cluster: "c", Epoch: 3, Timeline: 3}, served, false, false},
		{"it wrote long ago", ClusterState{Cluster: "c", Epoch: 4, Timeline: 4}, served, true, false},
		{"a standby", ClusterState{Cluster: "c", Epoch: 2, Timeline: 2}, ClusterState{}, false, false},
	} {
		c.last.Stopped = true
		if at, send := finalWALDuty(c.last, c.lastPrimary, c.wrote); send != c.want || send && (!at.Primary || at.Timeline != 2 || at.End != 0) {
			t.Errorf("%s: %t, %+v", c.name, send, at)
		}
	}
}

// hangingBucket never completes a write.
type hangingBucket struct{ *memBucket }

func (hangingBucket) Put(ctx context.Context, _ string, _ io.Reader, _ bucket.Options) error {
	<-ctx.Done()
	return ctx.Err()
}

// TestFinishWithoutBucket: an unresponsive bucket delays shutdown by firstResponseTimeout, and no longer.
func TestFinishWithoutBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, began := newIdleArchiver(t), time.Now()
		a.Bucket = hangingBucket{newMemBucket()}
		a.SetState(ClusterState{Cluster: "0123456789abcdef", Timeline: 1, Stopped: true, Elected: true})
		if err := a.ArchiveFinalWAL(t.Context()); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != firstResponseTimeout {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
	})
}

// TestCopyProbesAtShutdown: a copy that is stopped in its first seconds archives nothing if the original objects.
func TestCopyProbesAtShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		state := ClusterState{Cluster: "0123456789abcdef", Primary: true, Timeline: 1}
		original := newIdleArchiver(t)
		original.SetState(state)
		if err := probeUntilDecided(t, original, state); err != nil {
			t.Fatal(err)
		}
		go func() {
			for last := ""; t.Context().Err() == nil; wait(t.Context(), nil, probePollInterval+time.Millisecond) {
				original.answerProbe(t.Context(), &last)
			}
		}()
		copied := siblingOf(t, original)
		copied.SetState(ClusterState{Cluster: state.Cluster, Timeline: 1, End: 1 << 24, Stopped: true, Elected: true})
		if err := copied.ArchiveFinalWAL(t.Context()); !errors.Is(err, errObjection) {
			t.Errorf("it continues to upload: %v", err)
		}
	})
}
