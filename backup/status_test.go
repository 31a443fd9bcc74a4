// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// TestSlowArchive: a bucket that accepts everything, but too slowly, is a problem too.
func TestSlowArchive(t *testing.T) {
	var reported cluster.Archive
	a := &Archiver{Tell: func(now cluster.Archive) { reported = now }}
	a.SetState(ClusterState{Primary: true})
	a.caughtUpAt = time.Now().Add(-2 * maxLag)
	r, s := &shipProgress{end: 1 << 30, roundAt: time.Now()}, &shipper{sent: 1 << 20}
	if a.reportProgress(r, s, ClusterState{End: 1 << 30}, nil); !strings.Contains(reported.AllProblems().Trouble().String(), errSlow.Error()) {
		t.Errorf("far behind: %q", reported.AllProblems().Trouble().String())
	}
	s.sent = 1 << 30
	if a.reportProgress(r, s, ClusterState{End: 1 << 30}, nil); reported.AllProblems().Trouble().String() != "" {
		t.Errorf("not behind: %q", reported.AllProblems().Trouble().String())
	}
	a.Log, a.caughtUpAt, s.sent = slog.New(slog.DiscardHandler), time.Now().Add(-2*maxLagOnError), 1<<20
	if a.reportProgress(r, s, ClusterState{End: 1 << 30}, errors.New("no such bucket")); !strings.Contains(reported.AllProblems().Trouble().String(), "no such bucket") {
		t.Errorf("a bucket that fails: %q", reported.AllProblems().Trouble().String())
	}
}

// TestBacklogIsMeasured: the figures follow pg_wal, also while the shipper backs off (PROTOCOL 19.1).
func TestBacklogIsMeasured(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newAuditLab(t, "")
		first := l.state.End
		l.must(os.Rename(l.dir, l.dir+".away"))
		for range 4 {
			l.write(labSegment)
		}
		keeps := func(bytes cluster.LSN) bool {
			return strings.Contains(l.status().AllProblems().Trouble().String(), "keeps "+bytesize.Format(bytes))
		}
		l.within(2*time.Minute, "the backlog", func() bool { return keeps(4*labSegment) && !l.reports("backup_wal_dropped") })
		l.must(os.Remove(l.walFile(first)), os.Remove(l.walFile(first+labSegment)))
		l.within(2*pollInterval, "the loss", func() bool { return keeps(l.state.End-3*labSegment) && l.reports("backup_wal_dropped") })
		l.change(func() { l.checkpoint = l.state.End - 8 })
		l.must(os.Rename(l.dir+".away", l.dir))
		l.within(5*time.Minute, "the repair", l.healthy)
	})
}

func TestLagIncludesTheUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newIdleArchiver(t)
		a.SetState(ClusterState{Primary: true})
		r := &shipProgress{}
		for _, c := range []struct {
			sent, end cluster.LSN
			want      int64
		}{{100, 100, 20}, {100, 200, 40}, {200, 300, 40}, {400, 400, 20}} {
			r.roundAt = time.Now()
			time.Sleep(20 * time.Second)
			if a.reportProgress(r, &shipper{sent: c.sent}, ClusterState{End: c.end}, nil); a.published.AgeS != c.want {
				t.Errorf("%+v: the lag is %d s", c, a.published.AgeS)
			}
		}
	})
}

// silentBucket never answers a read.
type silentBucket struct{ *memBucket }

func (silentBucket) Get(ctx context.Context, _ string) (io.ReadCloser, bucket.Info, error) {
	<-ctx.Done()
	return nil, bucket.Info{}, ctx.Err()
}

// TestStatusSurvivesFailovers: while the bucket is unreachable, a new primary reports its predecessor's status with growing
// lag. A former primary reports nothing about the archive.
func TestStatusSurvivesFailovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, id, base := newIdleArchiver(t), "0123456789abcdef", &cluster.BaseBackup{At: 7}
		a.Bucket, a.TrialDir = silentBucket{newMemBucket()}, filepath.Join(t.TempDir(), "trial")
		reported := func() cluster.Archive {
			synctest.Wait()
			a.mu.Lock()
			defer a.mu.Unlock()
			return a.published
		}
		go a.Serve(t.Context())
		for timeline, age := range []int64{20, 3600} {
			a.SetState(ClusterState{Cluster: id, Follows: true, Timeline: cluster.Timeline(2*timeline + 1), Told: cluster.Archive{AgeS: age, Last: base}})
			if got := reported(); got != (cluster.Archive{Key: noKey}) {
				t.Errorf("as a standby: %+v", got)
			}
			a.SetState(ClusterState{Cluster: id})
			time.Sleep(10 * time.Second) // the election
			a.SetState(ClusterState{Cluster: id, Primary: true, Timeline: cluster.Timeline(2*timeline + 2), End: 1 << 30})
			time.Sleep(20 * time.Second)
			if got := reported(); got != (cluster.Archive{AgeS: age + 30, Last: base, MaxAgeS: 36 * 3600, Key: noKey}) {
				t.Errorf("30 s after a reported lag of %d s: %+v", age, got)
			}
			a.updateStatus(func(out *cluster.Archive, tr *problems) { out.Sent, tr.walArchiving = 9, "of this term" })
		}
	})
}

// TestInheritedAgeIsTrouble: a new primary whose bucket fails warns at once if the last one was far behind.
func TestInheritedAgeIsTrouble(t *testing.T) {
	a, state := newIdleArchiver(t), ClusterState{Primary: true}
	a.SetState(ClusterState{Follows: true, Told: cluster.Archive{AgeS: 3600}})
	a.SetState(state)
	if a.reportProgress(&shipProgress{started: time.Now()}, nil, state, errUnreachable); !strings.Contains(a.published.AllProblems().Trouble().String(), "1h0m0s behind") {
		t.Errorf("told: %+v", a.published)
	}
}

// TestStandbyRequestsWAL: only the primary can archive the WAL that a standby's base backup needs (PROTOCOL 19.5).
func TestStandbyRequestsWAL(t *testing.T) {
	var reported cluster.Archive
	a := &Archiver{Tell: func(now cluster.Archive) { reported = now }}
	a.SetState(ClusterState{Follows: true})
	if a.requestWAL(0x500); reported.Awaits != 0x500 {
		t.Errorf("it reports %+v", reported)
	}
}
