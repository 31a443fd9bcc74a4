// SPDX-License-Identifier: Apache-2.0

//go:build contract

package backup

import (
	"crypto/sha256"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
)

// TestContractLateTablespace: the WAL after a base backup creates a tablespace. Replay would write to the directory
// that the WAL names, which in a restore test is the running server's. A database name is never parsed as an option.
func TestContractLateTablespace(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		b, err := bucket.Open("file://"+t.TempDir(), bucket.Credentials{})
		if err != nil {
			t.Fatal(err)
		}
		p := startPrimary(l, "")
		a := startArchiver(t, p, b, 1, nil)
		a.ship(t)
		pgtest.Wait(t, "a base backup was taken and tested", 2*time.Minute, func() bool {
			a.ship(t)
			return a.lastStatus().Last != nil && a.lastStatus().Tried != 0
		})
		space := filepath.Join(l.Dir, "late")
		if err := os.Mkdir(space, 0o700); err != nil {
			t.Fatal(err)
		}
		c := p.Conn()
		pgtest.Query(t, c, "create tablespace late location '"+space+"'")
		const written = "/tmp/written-by-a-name"
		pgtest.Query(t, c, `create database "-r`+written+`"`)
		p.One("create table t (n serial, what text) tablespace late; insert into t (what) values ('first'); select 1")
		a.ship(t)
		p.One("insert into t (what) values ('not archived yet'); select 1")
		pgtest.Query(t, c, "checkpoint")
		before := hashFiles(t, space)
		point, err := PlanRestore(t.Context(), b, RecoveryTarget{})
		if err != nil {
			t.Fatal(err)
		}
		if err := a.restoreAndQuery(t.Context(), point); err != nil {
			t.Errorf("restore test: %v", err)
		}
		if _, err := os.Lstat(written); !os.IsNotExist(err) {
			t.Errorf("the name of a database was an option: %v", err)
		}
		if !maps.Equal(hashFiles(t, space), before) {
			t.Error("the restore test has written into the tablespace of the running server")
		}
		p.Stop()
		if err := os.Rename(space, space+".gone"); err != nil {
			t.Fatal(err)
		}
		if got := mustRestore(t, l, b, RecoveryTarget{}); got != "first" {
			t.Errorf("on a machine without that directory: %q", got)
		}
	})
}

func hashFiles(t *testing.T, dir string) map[string][32]byte {
	t.Helper()
	out := map[string][32]byte{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := os.ReadFile(path)
		out[path] = sha256.Sum256(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// hookedUploader calls a function when a base backup has begun.
type hookedUploader struct {
	*uploader
	do func()
}

func (d hookedUploader) Archive(a basebackup.Archive) (io.WriteCloser, error) {
	d.do()
	return d.uploader.Archive(a)
}

// TestContractTablespaceDuringBackup: replay creates an in-place tablespace before consistency is reached. Postgres
// panics at that unless allow_in_place_tablespaces is on.
func TestContractTablespaceDuringBackup(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		b, err := bucket.Open("file://"+t.TempDir(), bucket.Credentials{})
		must(err)
		p := startPrimary(l, "")
		a := startArchiver(t, p, b, 1, nil)
		pgtest.Wait(t, "a base backup was taken and tested", 2*time.Minute, func() bool {
			a.ship(t)
			return a.lastStatus().Last != nil && a.lastStatus().Tried != 0
		})
		repo, err := a.openRepository(t.Context(), a.clusterState)
		must(err)
		space := filepath.Join(l.Dir, "late")
		must(os.Mkdir(space, 0o700))
		base := BaseBackup{ID: "during", Node: "p", Began: time.Now().UTC()}
		to := hookedUploader{repo.newUploader(t.Context(), &base, nil, func(int64, int64) {}), func() {
			pgtest.Query(t, p.Conn(), "create tablespace late location '"+space+"'")
		}}
		base.Start, base.End, base.Libraries, err = basebackup.Run(t.Context(), a.clusterState.Server, false, to)
		must(err)
		p.One("create table t (n serial, what text) tablespace late; insert into t (what) values ('first'); select 1")
		a.ship(t)
		must(repo.commitBaseBackup(t.Context(), &base, nil, archivedIn(a.clusterState.lineage(repo))))
		if point, err := PlanRestore(t.Context(), b, RecoveryTarget{}); err != nil || point.Base.ID != base.ID {
			t.Fatalf("another base backup would be restored: %+v, %v", point, err)
		}
		if got := mustRestore(t, l, b, RecoveryTarget{}); got != "first" {
			t.Errorf("restored: %q", got)
		}
	})
}
