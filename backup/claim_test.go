// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/mounts"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// siblingOf returns another node with the same data and bucket.
func siblingOf(t *testing.T, a *Archiver) *Archiver {
	dir := t.TempDir()
	return &Archiver{
		DataDir: a.DataDir, CopyFile: filepath.Join(dir, "copy"), VolumeFile: filepath.Join(dir, "volume"),
		Bucket: a.Bucket, Log: a.Log, Tell: a.Tell,
	}
}

// probeUntilDecided probes until the primary may write or is refused. No writer objects.
func probeUntilDecided(t *testing.T, a *Archiver, state ClusterState) error {
	t.Helper()
	a.SetState(state)
	var q writerProbe
	for i := range 10 {
		if yes, err := a.acquireWriter(t.Context(), &q, state, noon.Add(time.Duration(i)*probeWait)); yes || err != nil {
			return err
		}
	}
	t.Fatal("it neither writes nor is refused")
	return nil
}

// commitClaim has a writer propose a token, commits it, and has it written.
func commitClaim(t *testing.T, a *Archiver, state ClusterState) ClusterState {
	t.Helper()
	var c claimRenewal
	a.renewClaim(t.Context(), &c, noon)
	a.renewClaim(t.Context(), &c, noon)
	if _, err := a.writer.repo.checkClaim(t.Context(), state); err != nil {
		t.Fatalf("a token is written before it is committed: %v", err)
	}
	state.Claims = append(slices.Clone(state.Claims), a.status.Claim.Token)
	a.SetState(state)
	a.renewClaim(t.Context(), &c, noon)
	return state
}

// TestSnapshotWhileOriginalIsDown: only a cluster that knows the repository's last token writes there. A takeover leads
// to another folder (PROTOCOL 19.12, 19.13).
func TestSnapshotWhileOriginalIsDown(t *testing.T) {
	original, state := newIdleArchiver(t), ClusterState{Cluster: "0123456789abcdef", Primary: true, Timeline: 1, Claiming: true}
	if err := probeUntilDecided(t, original, state); err != nil {
		t.Fatal(err)
	}
	snapshot := commitClaim(t, original, state)
	state = commitClaim(t, original, snapshot)

	copied := siblingOf(t, original)
	err := probeUntilDecided(t, copied, snapshot)
	if copied.reportProgress(&shipProgress{}, nil, snapshot, err); !copied.status.Doubt || !strings.Contains(copied.status.AllProblems().Trouble().String(), "--take-over") {
		t.Errorf("the snapshot: %v, %+v", err, copied.status)
	}
	snapshot.Folder = "00c0ffee"
	if err := errors.Join(copied.markCopy(state), probeUntilDecided(t, copied, snapshot)); err != nil || copied.writer.repo.ID != "01234567-18-00c0ffee" {
		t.Errorf("after a takeover: %v", err)
	}

	next := siblingOf(t, original)
	state.Timeline = 2
	if err := probeUntilDecided(t, next, state); err != nil {
		t.Fatalf("after a failover: %v", err)
	}
	commitClaim(t, next, state)
	original.renewClaim(t.Context(), &claimRenewal{}, noon)
	if was, _ := original.currentState(); original.writerFor(was) != nil {
		t.Error("a writer continues although the repository has a token that it does not know")
	}
}

// TestCopiedFiles: volumes copied while the cluster was stopped know every token, and still do not write. One moved
// volume among original ones does, and so does a copy with its own destination (PROTOCOL 19.12).
func TestCopiedFiles(t *testing.T) {
	original, state := siblingOf(t, newIdleArchiver(t)), ClusterState{Cluster: "0123456789abcdef", Primary: true, Timeline: 1, Claiming: true}
	if mounts.BirthTime(t.TempDir()) == "" {
		needs.Missing(t, "this file system does not keep the time of creation")
	}
	if err := probeUntilDecided(t, original, state); err != nil {
		t.Fatal(err)
	}
	original.adoptVolume()
	state = commitClaim(t, original, state)
	recorded, err := os.ReadFile(original.VolumeFile)
	if err != nil {
		t.Fatal(err)
	}
	start := func(copied bool) *Archiver {
		a := siblingOf(t, original)
		for copied && mounts.BirthTime(filepath.Dir(a.VolumeFile)) == string(recorded) { // the clock of the file system is coarse
			a = siblingOf(t, original)
		}
		if !copied {
			a.VolumeFile = original.VolumeFile
		}
		if err := os.WriteFile(a.VolumeFile, recorded, 0o600); err != nil {
			t.Fatal(err)
		}
		a.inspectVolume()
		return a
	}
	if err := probeUntilDecided(t, start(false), state); err != nil {
		t.Errorf("a restart: %v", err)
	}
	if err := probeUntilDecided(t, start(true), state); !errors.Is(err, errCopiedVolumes) || !errors.Is(err, errForeignWriter) {
		t.Errorf("a copy: %v", err)
	}
	among := state
	among.Standbys = []StandbyInfo{{Volume: cluster.VolumeCopied}, {}}
	if err := probeUntilDecided(t, siblingOf(t, original), among); !errors.Is(err, errCopiedVolumes) {
		t.Errorf("a new volume among copies: %v", err)
	}
	moved := start(true)
	among.Standbys[1].Volume = cluster.VolumeOriginal
	err = probeUntilDecided(t, moved, among)
	if moved.adoptVolume(); err != nil || moved.volume() != cluster.VolumeOriginal {
		t.Errorf("a moved volume is %q: %v", moved.volume(), err)
	}
	apart := start(true)
	apart.Bucket = newMemBucket()
	if err := probeUntilDecided(t, apart, state); err != nil {
		t.Errorf("a copy with a bucket of its own: %v", err)
	}

	// Once it has written there, only the record of its volume admits it after a restart.
	stopping := start(true)
	stopping.Bucket = newMemBucket()
	repo, err := stopping.openRepository(t.Context(), state)
	if err != nil {
		t.Fatal(err)
	}
	asked := writerProbe{repo: repo}
	if err := errors.Join(asked.send(t.Context(), time.Now().Add(-probeWait)), stopping.acquireForShutdown(t.Context(), &asked, state)); err != nil {
		t.Fatal(err)
	}
	for when, a := range map[string]*Archiver{"while it runs": apart, "at its stop": stopping} {
		if a.inspectVolume(); a.volume() != cluster.VolumeOriginal {
			t.Errorf("a copy that may write %s is %q", when, a.volume())
		}
	}
}
