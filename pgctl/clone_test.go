// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/pgctl/datadir"
	"github.com/pgquorum/pgquorum/pgctl/proc"
)

// TestCloneOutOfRoom: WAL arrives beside a clone, so what fitted at first may not fit later. Then the clone ends (PROTOCOL 8.5). A test cannot
// fill this disk, so here it is the rest of the copy that grows.
func TestCloneOutOfRoom(t *testing.T) {
	children, err := proc.New(proc.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer children.Close()
	dir := t.TempDir()
	const script = "#!/bin/sh\nprintf '0/9 kB\\n1/9 kB\\n2/9000000000000 kB\\n' >&2\nexec sleep 600\n"
	if err := os.WriteFile(filepath.Join(dir, "pg_basebackup"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	p := &Postgres{opt: Options{BinDir: dir, DataDir: filepath.Join(dir, "data"), Children: children}}
	plan := datadir.Plan{Clone: filepath.Join(dir, "clone")}
	err = p.backup(ctx, []string{"PATH=" + os.Getenv("PATH")}, 0, plan, nil, nil)
	if !errors.Is(err, ErrNoSpace) || ctx.Err() != nil {
		t.Errorf("the clone goes on: %v", err)
	}
	p.opt.BinDir = t.TempDir() // without pg_basebackup: to start it would be another error
	if err = p.backup(ctx, nil, 0, plan, nil, nil); !errors.Is(err, ErrNoSpace) {
		t.Errorf("the source is asked again, although there is no more room than before: %v", err)
	}
	p.lacked.at = p.lacked.at.Add(-lackKept)
	if err = p.backup(ctx, nil, 0, plan, nil, nil); errors.Is(err, ErrNoSpace) {
		t.Errorf("the source is never asked again: %v", err)
	}
}
