// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestCopy: a copy of a running cluster does not write to its line, and says so. The next primary of the same cluster does (PROTOCOL 19.10).
func TestCopy(t *testing.T) {
	first, last := idle(t), ""
	at := Scene{Cluster: "0123456789abcdef", Primary: true, Timeline: 1}
	node := func() *Archiver {
		return &Archiver{Setup: Setup{DataDir: first.DataDir, CopyFile: filepath.Join(t.TempDir(), "copy")}, Bucket: first.Bucket, Log: first.Log, Tell: first.Tell}
	}
	ask := func(a *Archiver, timeline cluster.Timeline, objections int) (yes bool, err error) {
		var q turn
		at := at
		at.Timeline = timeline
		for i := 0; i < 10 && !yes && err == nil; i++ {
			if yes, err = a.mayWrite(t.Context(), &q, at, noon.Add(time.Duration(i)*askFor)); i < objections {
				first.object(t.Context(), &last)
			}
		}
		return yes, err
	}
	first.See(at)
	if yes, err := ask(first, 1, 0); !yes {
		t.Fatalf("the first one: %v", err)
	}
	for _, timeline := range []cluster.Timeline{1, 2} {
		copied := node()
		copied.See(at)
		yes, err := ask(copied, timeline, 10)
		if copied.report(&record{begun: time.Now()}, nil, at, err); yes || !strings.Contains(copied.said.Trouble, "another cluster has written here") {
			t.Errorf("a copy on timeline %d: %t, %q", timeline, yes, copied.said.Trouble)
		}
		if yes, _ := ask(copied, 3, 0); yes {
			t.Error("it writes while the original is away")
		}
	}
	if yes, err := ask(node(), 2, 1); !yes {
		t.Errorf("after a failover: %v", err)
	}
	if err := first.writer.line.sendHistory(t.Context(), lineage{2, cluster.History{{Timeline: 1, Switch: 9}}, tiny}); err != nil {
		t.Fatal(err)
	}
	if _, err := ask(node(), 1, 0); !errors.Is(err, errOther) {
		t.Errorf("a copy from before the failover: %v", err)
	}
}
