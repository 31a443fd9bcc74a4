// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
)

// TestCommitBaseBackup: a base backup counts only if the bucket has its files and all its WAL. Nothing is downloaded for that
// (PROTOCOL 19.5).
func TestCommitBaseBackup(t *testing.T) {
	for _, c := range []struct {
		what, lost string
		wal        int
		want       bool
	}{
		{"whole", "", 100, true},
		{"a file has vanished", "l/base/b/base.tar.zst.000", 100, false},
		{"its WAL is not there", "", 0, false},
		{"its WAL ends early", "", 99, false},
	} {
		k := newTrickle(t)
		k.write(c.wal)
		b := uploadSmallBase(t, k.repo, "18\n")
		b.Start.LSN, b.End.LSN = trickleSegment, trickleSegment+100
		delete(k.mem.objects, c.lost)
		err := k.repo.commitBaseBackup(t.Context(), &b, nil, archivedIn(k.lineage))
		if counts := k.mem.objects[k.repo.baseMetadataKey(b.ID)] != nil; (err == nil) != c.want || counts != c.want || k.meter.down.Load() != 0 {
			t.Errorf("%s: %v; it counts: %t; %d bytes were read", c.what, err, counts, k.meter.down.Load())
		}
	}
}

// TestManifestIsChecked: a file that differs from the manifest fails both the upload and a restore.
func TestManifestIsChecked(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for _, cpus := range []int{2, 4} { // see decoderBlocks
		runtime.GOMAXPROCS(cpus)
		for text, whole := range map[string]bool{"18\n": true, "17\n": false, "18": false} {
			k := newTrickle(t)
			b, key := uploadSmallBase(t, k.repo, "18\n"), k.repo.baseKey("b", manifestFile)
			manifest := k.mem.objects[key]
			up := sendOneFile(k.repo.newUploader(t.Context(), &BaseBackup{ID: "b"}, nil, nil), "PG_VERSION", text, "18\n")
			k.mem.objects[key] = manifest
			down := k.repo.walkBaseBackup(t.Context(), b, func(int64) {}, func(Archive, *tar.Header, io.Reader) error { return nil })
			for _, err := range []error{up, down} {
				if (err == nil) != whole || !whole && !strings.Contains(err.Error(), "PG_VERSION") {
					t.Errorf("%q on %d CPUs: %v", text, cpus, err)
				}
			}
		}
	}
}

func TestIncompleteStream(t *testing.T) {
	var whole bytes.Buffer
	w := tar.NewWriter(&whole)
	w.WriteHeader(&tar.Header{Name: "a", Size: 600})
	w.Write(make([]byte, 600))
	w.Close()
	defer func() { runBaseBackup = basebackup.Run }()
	for want, c := range map[string]struct{ archive, manifest string }{
		"a: unexpected EOF":  {whole.String()[:700], ""},
		"without a manifest": {whole.String(), ""},
		"lacks the last 1":   {whole.String(), `{"Files": []}`},
		"read the manifest":  {whole.String(), `{"Files": [{"Pa`},
		"b did not arrive":   {"", `{"Files": [{"Path": "b"}]}`},
	} {
		runBaseBackup = func(_ context.Context, _ basebackup.Server, _ bool, to basebackup.Sink) (_, _ cluster.Position, _ string, err error) {
			send := func(file io.WriteCloser, text string) {
				_, errWrite := io.Copy(file, iotest.OneByteReader(strings.NewReader(text)))
				err = errors.Join(err, errWrite, file.Close())
			}
			file, _ := to.Archive(basebackup.Archive{Name: "base.tar"})
			send(file, c.archive)
			file, _ = to.Manifest()
			send(file, c.manifest)
			return
		}
		if _, err := newTrickle(t).repo.uploadBaseBackup(t.Context(), "pg1", basebackup.Server{}, noon, nil, nil); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v, want %s", err, want)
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
