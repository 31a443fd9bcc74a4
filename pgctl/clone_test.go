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

	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/datadir"
	"github.com/pgquorum/pgquorum/pgctl/proc"
)

// TestCloneOutOfSpace: WAL arrives beside a clone, so what fitted at first may not fit later. Then the clone ends
// (PROTOCOL 8.5). A test cannot fill this disk, so here it is the rest of the copy that grows.
func TestCloneOutOfSpace(t *testing.T) {
	p, plan := withFakeBaseBackup(t, `printf '0/9 kB\n1/9 kB\n2/9000000000000 kB\n' >&2; exec sleep 600`)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	err := p.runBaseBackup(ctx, []string{"PATH=" + os.Getenv("PATH")}, 0, plan, nil, nil)
	if !errors.Is(err, ErrNoSpace) || ctx.Err() != nil {
		t.Errorf("the clone goes on: %v", err)
	}
	if err = p.resolveShortfall(&plan, true, freeSpace); !errors.Is(err, ErrNoSpace) {
		t.Errorf("the source is asked again, although there is no more room than before: %v", err)
	}
	p.shortfall.at = p.shortfall.at.Add(-shortfallTTL)
	if err = p.resolveShortfall(&plan, true, freeSpace); err != nil {
		t.Errorf("the source is never asked again: %v", err)
	}
}

// TestCloneFillsTheDisk: that can happen before pg_basebackup has told how much there is to copy. Then it is asked for
// that.
func TestCloneFillsTheDisk(t *testing.T) {
	p, plan := withFakeBaseBackup(t, `case "$*" in *blackhole*) echo '1/9000000000000 kB' >&2 ;; *) echo 'No space left on device' >&2 ;; esac; exit 1`)
	if err := p.runBaseBackup(t.Context(), nil, 0, plan, nil, nil); !errors.Is(err, ErrNoSpace) {
		t.Errorf("the clone: %v", err)
	}
	if p.shortfall.bytes != 9000000000000<<10+cloneReserve {
		t.Errorf("it is said to need %d bytes", p.shortfall.bytes)
	}
}

// TestSourceIsFull: pg_basebackup says the same of the source's disk. That is no reason to delete anything here.
func TestSourceIsFull(t *testing.T) {
	p, plan := withFakeBaseBackup(t, `case "$*" in *blackhole*) echo '1/9 kB' >&2 ;; esac; echo 'No space left on device' >&2; exit 1`)
	if err := p.runBaseBackup(t.Context(), nil, 0, plan, nil, nil); err == nil || errors.Is(err, ErrNoSpace) || p.shortfall.bytes != 0 {
		t.Errorf("it lacks %d bytes: %v", p.shortfall.bytes, err)
	}
}

func TestSpaceNeeded(t *testing.T) {
	const gb = 1 << 30
	if got := spaceNeeded(45*gb, 55*gb); got <= 55*gb {
		t.Errorf("WAL has filled the disk, and the next attempt is content with the same room: %d", got)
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

// TestOldDataDeletedForSpace: they go only if an operator says so, and if that helps (PROTOCOL 8.5.a). The holes of a
// file do not help.
func TestOldDataDeletedForSpace(t *testing.T) {
	const free, old = 1000, 1 << 20
	for what, c := range map[string]struct {
		lacked  int64
		givenUp bool
		says    string
		gone    bool
	}{
		"there is room":      {lacked: free, givenUp: true},
		"nobody has said so": {lacked: old / 2, says: "in the way"},
		"it would not help":  {lacked: 100 * old, givenUp: true, says: "enlarge the volume, or free space"},
		"they go":            {lacked: old / 2, givenUp: true, gone: true},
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
		if (err == nil) != (c.says == "") || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v", what, err)
		}
		stored, err := p.dir.Plan()
		if exists(table) == c.gone || exists(plan.Clone) || plan.Garbage != c.gone || stored.Garbage != c.gone || err != nil {
			t.Errorf("%s: the old data are there: %t; the plan: %+v (%v)", what, exists(table), stored, err)
		}
	}
}

// withDataDir is a Postgres that has only its data directory, in dir.
func withDataDir(dir string) *Postgres {
	p := &Postgres{opt: Options{DataDir: filepath.Join(dir, "data"), Log: slog.New(slog.DiscardHandler)}}
	p.dir = datadir.New(datadir.Options{Path: p.opt.DataDir, State: dir})
	return p
}
