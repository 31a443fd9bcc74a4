// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

// TestCopy: a copy of a running cluster does not write to its repository, and reports that. The next primary of the
// same cluster does write (PROTOCOL 19.10).
func TestCopy(t *testing.T) {
	first, last := newIdleArchiver(t), ""
	state := ClusterState{Cluster: "0123456789abcdef", Primary: true, Timeline: 1}
	node := func() *Archiver {
		return &Archiver{DataDir: first.DataDir, CopyFile: filepath.Join(t.TempDir(), "copy"), Bucket: first.Bucket, Log: first.Log, Tell: first.Tell}
	}
	ask := func(a *Archiver, timeline cluster.Timeline, objections int) (yes bool, err error) {
		var q writerProbe
		state := state
		state.Timeline = timeline
		for i := 0; i < 10 && !yes && err == nil; i++ {
			if yes, err = a.acquireWriter(t.Context(), &q, state, noon.Add(time.Duration(i)*probeWait)); i < objections {
				first.answerProbe(t.Context(), &last)
			}
		}
		return yes, err
	}
	first.SetState(state)
	if yes, err := ask(first, 1, 0); !yes {
		t.Fatalf("the first one: %v", err)
	}
	for _, timeline := range []cluster.Timeline{1, 2} {
		copied := node()
		copied.SetState(state)
		yes, err := ask(copied, timeline, 10)
		if copied.reportProgress(&shipProgress{started: time.Now()}, nil, state, err); yes || !strings.Contains(copied.status.AllProblems().Trouble().String(), "another cluster has written here") {
			t.Errorf("a copy on timeline %d: %t, %q", timeline, yes, copied.status.AllProblems().Trouble().String())
		}
		if yes, _ := ask(copied, 3, 0); yes {
			t.Error("it writes while the original is away")
		}
	}
	if yes, err := ask(node(), 2, 1); !yes {
		t.Errorf("after a failover: %v", err)
	}
	if err := first.writer.repo.archiveHistory(t.Context(), lineage{2, cluster.History{{Timeline: 1, Switch: 9}}, tinySegment}); err != nil {
		t.Fatal(err)
	}
	if _, err := ask(node(), 1, 0); !errors.Is(err, errForeignWriter) {
		t.Errorf("a copy from before the failover: %v", err)
	}
}

func TestUnwritableBucketIsNamed(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "unmounted")
	b, err := bucket.Open("file://"+dir, bucket.Credentials{})
	if err != nil {
		t.Fatal(err)
	}
	probe := writerProbe{repo: &Repository{Cluster: "c", bucket: b}}
	if err := probe.send(t.Context(), time.Now()); err == nil || !strings.Contains(err.Error(), dir) || strings.Contains(err.Error(), "question") {
		t.Error(err)
	}
}
