// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
)

// TestCloneOutOfSpace: WAL arrives beside a clone, so what fitted at first may not fit later. The clone is then aborted
// (PROTOCOL 8.5). A test cannot fill this disk, so here it is the rest of the copy that grows.
func TestCloneOutOfSpace(t *testing.T) {
	p, plan := withFakeBaseBackup(t, `printf '0/9 kB\n1/9 kB\n2/9000000000000 kB\n' >&2; exec sleep 600`)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	err := p.runBaseBackup(ctx, []string{"PATH=" + os.Getenv("PATH")}, 0, plan, nil, false, nil)
	if !errors.Is(err, ErrNoSpace) || ctx.Err() != nil {
		t.Errorf("the clone was not aborted: %v", err)
	}
	if err = p.resolveShortfall(&plan, true, freeSpace); !errors.Is(err, ErrNoSpace) {
		t.Errorf("the clone is retried, although no space was freed: %v", err)
	}
	p.shortfall.at = p.shortfall.at.Add(-shortfallTTL)
	if err = p.resolveShortfall(&plan, true, freeSpace); err != nil {
		t.Errorf("the clone is never retried: %v", err)
	}
}

// TestCloneFillsTheDisk: that can happen before pg_basebackup has reported the total size. The size is then measured
// separately.
func TestCloneFillsTheDisk(t *testing.T) {
	p, plan := withFakeBaseBackup(t, `case "$*" in *blackhole*) echo '1/9000000000000 kB' >&2 ;; *) echo 'No space left on device' >&2 ;; esac; exit 1`)
	p.imageMajor = 18
	if err := p.runBaseBackup(t.Context(), nil, 0, plan, nil, false, nil); !errors.Is(err, ErrNoSpace) {
		t.Errorf("the clone: %v", err)
	}
	if p.shortfall.bytes != 9000000000000<<10+cloneReserve {
		t.Errorf("the recorded shortfall is %d bytes", p.shortfall.bytes)
	}
}

// TestSourceIsFull: pg_basebackup reports the same error for the source's disk. That must not delete anything here.
func TestSourceIsFull(t *testing.T) {
	p, plan := withFakeBaseBackup(t, `case "$*" in *blackhole*) echo '1/9 kB' >&2 ;; esac; echo 'No space left on device' >&2; exit 1`)
	if err := p.runBaseBackup(t.Context(), nil, 0, plan, nil, false, nil); err == nil || errors.Is(err, ErrNoSpace) || p.shortfall.bytes != 0 {
		t.Errorf("it lacks %d bytes: %v", p.shortfall.bytes, err)
	}
}

func TestSpaceNeeded(t *testing.T) {
	const gb = 1 << 30
	if got := spaceNeeded(45*gb, 55*gb); got <= 55*gb {
		t.Errorf("WAL has filled the disk, and the next attempt requires no more free space: %d", got)
	}
}

// withFakeBaseBackup is a Postgres whose pg_basebackup is a script.
func withFakeBaseBackup(t *testing.T, script string) (*Postgres, datadir.Plan) {
	t.Helper()
	children, err := proc.New(proc.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { children.Close() })
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "pg_basebackup"), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	p := withDataDir(dir)
	p.opt.BinDir, p.opt.Children = dir, children
	return p, datadir.Plan{Clone: filepath.Join(dir, "clone")}
}

// TestOldDataDeletedForSpace: it is deleted only on an operator's request, and only if the clone then fits (PROTOCOL
// 8.5.a). The holes of a file do not help.
func TestOldDataDeletedForSpace(t *testing.T) {
	const free, old = 1000, 1 << 20
	for what, c := range map[string]struct {
		lacked  int64
		givenUp bool
		wantErr string
		gone    bool
	}{
		"enough free space": {lacked: free, givenUp: true},
		"not requested":     {lacked: old / 2, wantErr: "occupies the space"},
		"it would not help": {lacked: 100 * old, givenUp: true, wantErr: "enlarge the volume, or free space"},
		"deleted":           {lacked: old / 2, givenUp: true, gone: true},
	} {
		p := withDataDir(t.TempDir())
		table := filepath.Join(p.opt.DataDir, "base", "table")
		rows := make([]byte, old)
		_, _ = rand.Read(rows)
		if err := errors.Join(os.MkdirAll(filepath.Dir(table), 0o700), durable.WriteFile(table, rows), os.Truncate(table, 1000*old)); err != nil {
			t.Fatal(err)
		}
		p.shortfall = spaceShortfall{c.lacked, time.Now(), []string{p.opt.DataDir}}
		plan := datadir.Plan{Kind: datadir.PlanClone, Step: datadir.StepBackup, Clone: p.dir.UnusedSiblingPath("clone")}
		err := p.resolveShortfall(&plan, c.givenUp, func([]string) (int64, error) { return free, nil })
		if (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: %v", what, err)
		}
		stored, err := p.dir.Plan()
		if fsinfo.HasEntry(table) == c.gone || fsinfo.HasEntry(plan.Clone) || plan.Garbage != c.gone || stored.Garbage != c.gone || err != nil {
			t.Errorf("%s: the old data exists: %t; the plan: %+v (%v)", what, fsinfo.HasEntry(table), stored, err)
		}
	}
}

// withDataDir is a Postgres that has only its data directory, in dir.
func withDataDir(dir string) *Postgres {
	p := &Postgres{opt: Options{DataDir: filepath.Join(dir, "data"), Log: slog.New(slog.DiscardHandler)}}
	p.dir = datadir.New(datadir.Options{Path: p.opt.DataDir, State: dir})
	return p
}
