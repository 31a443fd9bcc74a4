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
)

// besideOf is another node with the same data and bucket.
func besideOf(t *testing.T, a *Archiver) *Archiver {
	dir := t.TempDir()
	return &Archiver{
		Setup:  Setup{DataDir: a.DataDir, CopyFile: filepath.Join(dir, "copy"), VolumeFile: filepath.Join(dir, "volume")},
		Bucket: a.Bucket, Log: a.Log, Tell: a.Tell,
	}
}

// turnOf has a primary ask until it may write or is refused. Nobody objects.
func turnOf(t *testing.T, a *Archiver, at Scene) error {
	t.Helper()
	a.See(at)
	var q turn
	for i := range 10 {
		if yes, err := a.mayWrite(t.Context(), &q, at, noon.Add(time.Duration(i)*askFor)); yes || err != nil {
			return err
		}
	}
	t.Fatal("it neither writes nor is refused")
	return nil
}

// claim has a writer propose a token, commits that, and has it written.
func claim(t *testing.T, a *Archiver, at Scene) Scene {
	t.Helper()
	var c claimer
	a.renewClaim(t.Context(), &c, noon)
	a.renewClaim(t.Context(), &c, noon)
	if _, err := a.writer.line.ownClaim(t.Context(), at); err != nil {
		t.Fatalf("a token is written before it is committed: %v", err)
	}
	at.Claims = append(slices.Clone(at.Claims), a.said.Claim.Token)
	a.See(at)
	a.renewClaim(t.Context(), &c, noon)
	return at
}

// TestSnapshotWhileOriginalIsDown: a cluster that lacks the last token of the line does not write there, and one that has it does. A takeover
// leads to another folder (PROTOCOL 19.12, 19.13).
func TestSnapshotWhileOriginalIsDown(t *testing.T) {
	original, at := idle(t), Scene{Cluster: "0123456789abcdef", Primary: true, Timeline: 1, Claiming: true}
	if err := turnOf(t, original, at); err != nil {
		t.Fatal(err)
	}
	snapshot := claim(t, original, at)
	at = claim(t, original, snapshot)

	copied := besideOf(t, original)
	err := turnOf(t, copied, snapshot)
	if copied.report(&record{}, nil, snapshot, err); !copied.said.Doubt || !strings.Contains(copied.said.Trouble, "--take-over") {
		t.Errorf("the snapshot: %v, %+v", err, copied.said)
	}
	snapshot.Folder = "00c0ffee"
	if err := errors.Join(copied.markCopy(at), turnOf(t, copied, snapshot)); err != nil || copied.writer.line.ID != "01234567-18-00c0ffee" {
		t.Errorf("after a takeover: %v", err)
	}

	next := besideOf(t, original)
	at.Timeline = 2
	if err := turnOf(t, next, at); err != nil {
		t.Fatalf("after a failover: %v", err)
	}
	claim(t, next, at)
	original.renewClaim(t.Context(), &claimer{}, noon)
	if was, _ := original.look(); original.writes(was) != nil {
		t.Error("a writer goes on although the line has a token that it does not know")
	}
}

// TestCopiedFiles: volumes that were copied while the cluster was stopped have every token, and still do not write. One moved volume among
// original ones does, and so does a copy with a place of its own (PROTOCOL 19.12).
func TestCopiedFiles(t *testing.T) {
	original, at := besideOf(t, idle(t)), Scene{Cluster: "0123456789abcdef", Primary: true, Timeline: 1, Claiming: true}
	if birth(t.TempDir()) == "" {
		t.Skip("this file system does not keep the time of creation")
	}
	if err := turnOf(t, original, at); err != nil {
		t.Fatal(err)
	}
	original.adoptVolume()
	at = claim(t, original, at)
	noted, err := os.ReadFile(original.VolumeFile)
	if err != nil {
		t.Fatal(err)
	}
	start := func(copied bool) *Archiver {
		a := besideOf(t, original)
		for copied && birth(filepath.Dir(a.VolumeFile)) == string(noted) { // the clock of the file system is coarse
			a = besideOf(t, original)
		}
		if !copied {
			a.VolumeFile = original.VolumeFile
		}
		if err := os.WriteFile(a.VolumeFile, noted, 0o600); err != nil {
			t.Fatal(err)
		}
		a.lookAtVolume()
		return a
	}
	if err := turnOf(t, start(false), at); err != nil {
		t.Errorf("a restart: %v", err)
	}
	if err := turnOf(t, start(true), at); !errors.Is(err, errCopiedVolumes) || !errors.Is(err, errOther) {
		t.Errorf("a copy: %v", err)
	}
	among := at
	among.Standbys = []Candidate{{Volume: cluster.VolumeCopied}, {}}
	if err := turnOf(t, besideOf(t, original), among); !errors.Is(err, errCopiedVolumes) {
		t.Errorf("a new volume among copies: %v", err)
	}
	moved := start(true)
	among.Standbys[1].Volume = cluster.VolumeOriginal
	err = turnOf(t, moved, among)
	if moved.adoptVolume(); err != nil || moved.volume() != cluster.VolumeOriginal {
		t.Errorf("a moved volume is %q: %v", moved.volume(), err)
	}
	apart := start(true)
	apart.Bucket = newMemory()
	if err := turnOf(t, apart, at); err != nil {
		t.Errorf("a copy with a bucket of its own: %v", err)
	}
}
