// SPDX-License-Identifier: Apache-2.0

package promote

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgctl/replication/upstream"
	"github.com/pgquorum/pgquorum/pgctl/replication/walarchive"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// An election assigns the next primary its timeline, because two promotions from one parent would otherwise choose the
// same number. It also names the position at which that timeline must begin. Postgres takes neither as a parameter, so
// Promote:
//
//  1. writes "stubs", history files for all numbers below the assigned one, which is then the first that is free;
//  2. signals the promotion, and waits for the end of recovery;
//  3. verifies the timeline and the switch point (PROTOCOL 5.6.b, 5.6.c).
//
// Clients are kept out meanwhile by the "gate", a pg_hba.conf that rejects them, so a wrong result has no commits of
// theirs.

const pollInterval = time.Millisecond

// ErrTimelineTaken means that pg_wal already has a history file of the wanted timeline. Nothing has been changed.
var ErrTimelineTaken = errors.New("timeline has a history file already")

// WrongTimelineError means that Postgres left recovery onto another timeline than the cluster's. It must be killed.
type WrongTimelineError struct{ Want, Got cluster.Timeline }

func (e *WrongTimelineError) Error() string {
	return fmt.Sprintf("promoted onto timeline %d instead of %d", e.Got, e.Want)
}

// WrongSwitchError means that Postgres left the old timeline at another point than the elected position. It must be
// killed.
type WrongSwitchError struct{ Want, Got cluster.Position }

func (e *WrongSwitchError) Error() string {
	return fmt.Sprintf("promoted from %s instead of the elected position %s", e.Got, e.Want)
}

// Params is what a promotion needs. The caller holds the lease, has closed the gate, and has written
// synchronous_standby_names (5.6.a).
type Params struct {
	PGDATA        string
	PostmasterPID int
	Timeline      cluster.Timeline   // T, which the election assigned
	Elected       cluster.Position   // where the node's WAL must end
	Ask           upstream.QueryFunc // uses a session opened before the promotion, which survives it
	Unopened      bool               // there is no such session, because logins block until the promotion
}

// Result describes the new timeline.
type Result struct {
	Switch  cluster.LSN // where the new timeline begins: the elected position
	NextXID uint64      // the first transaction id of the epoch, with its 32 bits of wrap-around count
	Flushed cluster.LSN // the end of flushed WAL, read right after recovery ended; standbys must reach it before clients come
}

// Promote promotes Postgres and verifies the result. An error may come after the signal was sent: the caller must
// then kill the server. The context should end when the cluster stops waiting for the promotion (5.1.f).
func Promote(ctx context.Context, p Params) (Result, error) {
	var res Result
	if p.Timeline <= p.Elected.Timeline {
		return res, fmt.Errorf("promote to timeline %d: not above the elected position %s", p.Timeline, p.Elected)
	}
	dir := filepath.Join(p.PGDATA, "pg_wal")
	_, err := os.Lstat(filepath.Join(dir, wal.HistoryName(p.Timeline)))
	if err == nil {
		return res, fmt.Errorf("promote to timeline %d: %w", p.Timeline, ErrTimelineTaken)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return res, fmt.Errorf("promote to timeline %d: %w", p.Timeline, err)
	}
	// Postgres takes the first number above its own that has no history file. The stubs leave it only the assigned one.
	if err := wal.WriteStubs(dir, p.Elected.Timeline, p.Timeline); err != nil {
		return res, fmt.Errorf("promote to timeline %d: %w", p.Timeline, err)
	}
	// With archiving on, Postgres would rename the old timeline's last segment to .partial (PROTOCOL 12.13.c).
	_ = walarchive.PreventPartialRename(p.PGDATA, p.Elected) // a failure must not block the promotion
	if err := ctx.Err(); err != nil {                        // a standby may run here by now, and would obey the file
		return res, fmt.Errorf("promote to timeline %d: %w", p.Timeline, err)
	}
	// This is what pg_ctl promote does, without the start of a program and its slow polling.
	if err := os.WriteFile(filepath.Join(p.PGDATA, "promote"), nil, 0o600); err != nil {
		return res, fmt.Errorf("write promotion signal: %w", err)
	}
	if err := unix.Kill(p.PostmasterPID, unix.SIGUSR1); err != nil {
		return res, fmt.Errorf("signal promotion: %w", err)
	}
	if err := waitReadWrite(ctx, p); err != nil {
		return res, fmt.Errorf("promote to timeline %d: %w", p.Timeline, err)
	}
	if err := verify(ctx, p, dir, &res); err != nil {
		return res, fmt.Errorf("verify promotion: %w", err)
	}
	return res, nil
}

// waitReadWrite waits for the end of recovery. Postgres removes standby.signal shortly before, and until then queries
// would only take CPU from it.
func waitReadWrite(ctx context.Context, p Params) error {
	every := pollInterval
	if p.Unopened { // each poll is a new connection
		every = 20 * time.Millisecond
	}
	// The hint lets a query through once the file is gone, and now and then before that, to find errors.
	var hint poll.Hint
	for pace := poll.Begin(every); pace.Next(ctx); {
		_, err := os.Lstat(filepath.Join(p.PGDATA, "standby.signal"))
		signalIsGone := err != nil
		if !hint.Due(signalIsGone) {
			continue
		}
		row, err := queryRow(ctx, p.Ask, "select pg_is_in_recovery()", 1)
		switch {
		case err != nil && !p.Unopened:
			return err
		case err == nil && row[0] == "f":
			return nil
		}
	}
	return fmt.Errorf("wait for the end of recovery: %w", ctx.Err())
}

// verify reads the timeline from the server and the switch point from the history file that it wrote. The control
// file and pg_control_checkpoint() are updated only by the first checkpoint.
func verify(ctx context.Context, p Params, dir string, res *Result) error {
	row, err := queryRow(ctx, p.Ask, "select pg_current_wal_flush_lsn(), left(pg_walfile_name(pg_current_wal_insert_lsn()), 8), pg_snapshot_xmax(pg_current_snapshot())", 3)
	if err != nil {
		return err
	}
	if res.Flushed, err = cluster.ParseLSN(row[0]); err != nil {
		return err
	}
	t, err := strconv.ParseUint(row[1], 16, 32)
	if err != nil {
		return fmt.Errorf("parse running timeline: %w", err)
	}
	if res.NextXID, err = strconv.ParseUint(row[2], 10, 64); err != nil {
		return fmt.Errorf("parse next transaction id: %w", err)
	}
	got := cluster.Timeline(t)
	if got != p.Timeline {
		return &WrongTimelineError{Want: p.Timeline, Got: got}
	}
	h, err := wal.ReadHistory(dir, got)
	if err != nil {
		return err
	}
	if len(h) == 0 {
		return fmt.Errorf("history of timeline %d is empty", got)
	}
	last := h[len(h)-1]
	if from := (cluster.Position{Timeline: last.Timeline, LSN: last.Switch}); from != p.Elected {
		return &WrongSwitchError{Want: p.Elected, Got: from}
	}
	res.Switch = last.Switch
	return nil
}

func queryRow(ctx context.Context, ask upstream.QueryFunc, sql string, columns int) ([]string, error) {
	rows, err := ask(ctx, sql)
	if err != nil {
		return nil, fmt.Errorf("query the server: %w", err)
	}
	if len(rows) != 1 || len(rows[0]) != columns {
		return nil, errors.New("query the server: no row")
	}
	return rows[0], nil
}
