// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/basebackup"
)

// TestCommitBaseBackup: a base backup counts only if every file matches its checksum and its WAL is archived (PROTOCOL 19.5).
func TestCommitBaseBackup(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for _, cpus := range []int{2, 4} { // see decoderBlocks
		runtime.GOMAXPROCS(cpus)
		t.Run(fmt.Sprint(cpus, " CPUs"), testCommitBaseBackup)
	}
}

func testCommitBaseBackup(t *testing.T) {
	for _, c := range []struct {
		what, text, listed string
		wal, want          bool
	}{
		{"whole", "18\n", "18\n", true, true},
		{"one byte is wrong", "17\n", "18\n", true, false},
		{"a file is too short", "18", "18\n", true, false},
		{"its WAL is not there", "18\n", "18\n", false, false},
	} {
		w := newWALSim(t, 1)
		w.write(w.nodes[0], 3*tinySegment)
		for range 4 {
			if c.wal {
				w.ship()
			}
		}
		b := uploadSmallBase(t, w.repo, c.text, c.listed)
		err := w.repo.commitBaseBackup(t.Context(), &b, nil, archivedIn(w.lineage), func(int64) {})
		counts, errList := w.repo.BaseBackups(t.Context())
		if (err == nil) != c.want || errList != nil || len(counts) == 1 != c.want {
			t.Errorf("%s: %v, %d count, %v", c.what, err, len(counts), errList)
		}
	}
}

func TestFailedBackupLeavesNothing(t *testing.T) {
	a, now := newIdleArchiver(t), time.Now()
	state := ClusterState{Cluster: "0123456789abcdef", Server: basebackup.Server{Dir: a.DataDir, Port: 1}}
	repo, err := a.openRepository(t.Context(), state)
	if err != nil {
		t.Fatal(err)
	}
	objects := a.Bucket.(*memBucket).objects
	own, other := repo.baseKey(baseID("pg2", now), "x"), repo.baseKey(baseID("pg22", now), "x")
	objects[own], objects[other] = []byte("x"), []byte("x")
	if err := a.takeBaseBackup(t.Context(), state, now); err == nil || objects[own] != nil || objects[other] == nil {
		t.Errorf("%v: its own file has %q, and that of another backup %q", err, objects[own], objects[other])
	}
}

// TestBaseBackupIsTakenOnce: a restarted process does not overwrite a complete base backup.
func TestBaseBackupIsTakenOnce(t *testing.T) {
	a := newIdleArchiver(t)
	state := ClusterState{Cluster: "0123456789abcdef", Server: basebackup.Server{Dir: a.DataDir, Port: 1}}
	if err := a.takeBaseBackup(t.Context(), state, noon); err == nil {
		t.Fatal("a backup of a server that is not there")
	}
	repo, err := a.openRepository(t.Context(), state)
	if err == nil {
		err = repo.writeJSON(t.Context(), repo.baseMetadataKey(baseID("pg2", noon)), BaseBackup{}, false)
	}
	if err = errors.Join(err, a.takeBaseBackup(t.Context(), state, noon)); err != nil {
		t.Errorf("the backup is taken again: %v", err)
	}
}

// TestBackupAwaitsFlushedWAL: a standby's backup is consistent long before the commits that preceded it (PROTOCOL 19.5).
func TestBackupAwaitsFlushedWAL(t *testing.T) {
	const consistent, flushed = 100, 200
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, c := range []struct {
		what      string
		end, sent cluster.LSN
		waits     bool
	}{
		{"consistent, without the last commits", 300, 150, true},
		{"with them", 300, 200, false},
		{"they were rewound", 150, 150, false},
		{"not consistent", 0, 50, true},
	} {
		a := newIdleArchiver(t)
		a.SetState(ClusterState{End: c.end, Told: cluster.Archive{Sent: c.sent}})
		if err := a.awaitWAL(ctx, consistent, flushed); errors.Is(err, context.Canceled) != c.waits {
			t.Errorf("%s: %v", c.what, err)
		}
	}
}
