// SPDX-License-Identifier: Apache-2.0

package promote

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestCancelledPromotion: it leaves no signal file, which would promote the next standby without an election.
func TestCancelledPromotion(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "pg_wal"), 0o700); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	const noProcess = math.MaxInt32
	_, err := Promote(ctx, Params{PGDATA: dir, PostmasterPID: noProcess, Timeline: 2, Elected: cluster.Position{Timeline: 1, LSN: 1 << 24}})
	if _, missing := os.Stat(filepath.Join(dir, "promote")); !errors.Is(err, context.Canceled) || !errors.Is(missing, fs.ErrNotExist) {
		t.Errorf("the promotion ends with %v, and its file is looked up with %v", err, missing)
	}
}
