// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/replication/discarded"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A rewind or a clone discards what this node wrote after the cluster went on without it. No client that waited for the
// standbys was told that this had committed, unless the election was allowed to lose commits. An operator may want it
// all the same. So the node first saves that WAL, and exports the rows, as far as tight limits of time and space allow.
//
// The fork is the LSN at which the cluster's timeline left this node's.

// Time limits for describing what is discarded. The node is unavailable meanwhile.
const (
	countLimit = 2 * time.Second
	rowsLimit  = 2 * time.Second  // after that, no further table is exported
	namesLimit = 10 * time.Second // then the server that reads names and rows is killed
)

// minFreeForRows must be free before rows are exported: the rejoin needs the space more.
const minFreeForRows = 1 << 30

// Discarded lists the retained reports of what rewinds and clones have discarded here, newest first.
func (p *Postgres) Discarded() []discarded.Summary { return discarded.Load(p.dir.Diverged()) }

// saveDiverged saves what this node wrote after a fork, so that an operator can inspect or recover it (PROTOCOL 8.8).
// Nothing depends on it, so it returns no error. Table names and rows are available only from recovered data.
func (p *Postgres) saveDiverged(ctx context.Context, fork discarded.Fork) {
	c, err := wal.ReadControl(p.opt.DataDir)
	if err != nil || fork.LSN == 0 {
		return
	}
	s := discarded.Summary{At: time.Now().UnixMilli(), Epoch: fork.Epoch, Acked: fork.Acked, Dir: p.dir.DivergedAt(c, fork.LSN)}
	if s.Saved() { // by an earlier attempt
		return
	}
	// Left counts the segments that were over the limit, and are not saved.
	if s.Left, err = p.dir.SaveDiverged(c, fork.LSN); err != nil {
		p.opt.Log.Warn("cannot save the discarded transactions", "err", err)
		return
	}
	if end := max(c.Checkpoint, c.MinRecoveryPoint); end > fork.LSN {
		s.Bytes = int64(end - fork.LSN)
	}
	count := discarded.NewCounter(fork.LSN)
	err = p.countDiscarded(ctx, c, count, &s)
	if err = errors.Join(err, p.exportDiscardedRows(ctx, c, count, &s)); err != nil {
		s.Why = err.Error()
	}
	if err := s.Save(); err != nil {
		p.opt.Log.Warn("cannot save the summary of the discarded transactions", "err", err)
	}
	meaning := "they should not have been acknowledged to any client that waited for the standbys"
	if s.Acked {
		meaning = "they may have been acknowledged to clients"
	}
	p.opt.Log.Warn("transactions are discarded, because the cluster continued without them: see pgquorum discarded", "count", s.Transactions, "meaning", meaning, "path", s.Dir)
}

// countDiscarded counts the transactions in the saved WAL.
func (p *Postgres) countDiscarded(ctx context.Context, c wal.Control, count *discarded.Counter, s *discarded.Summary) error {
	ctx, cancel := context.WithTimeout(ctx, countLimit)
	defer cancel()
	_, err := p.runTool(ctx, toolSpec{name: "pg_waldump", env: append([]string{"LC_ALL=C", "TZ=UTC"}, p.env...), stdout: count.AddLine, args: []string{
		"--path=" + s.Dir, fmt.Sprintf("--timeline=%d", c.Timeline()), "--start=" + count.Start(c.WALSegmentSize).String(),
	}})
	timedOut := ctx.Err() != nil
	s.More = timedOut || s.Left > 0
	count.Summarize(s)
	_, exitedWithError := errors.AsType[*toolError](err)
	reachedEndOfWAL := exitedWithError && count.Lines > 0 // pg_waldump always fails there
	if reachedEndOfWAL || timedOut {
		return nil
	}
	return err
}

// exportDiscardedRows reads the names and rows of the affected tables from the old data. That works only if the server
// need not first end a standby's recovery.
func (p *Postgres) exportDiscardedRows(ctx context.Context, c wal.Control, count *discarded.Counter, s *discarded.Summary) (err error) {
	databases := count.Databases()
	if len(databases) == 0 {
		return nil
	}
	if space, err := p.Space(); err == nil && space.Known && space.Free < minFreeForRows {
		return errors.New("the disk had too little free space to export the rows")
	}
	until := time.Now().Add(p.rowsLimit)
	ctx, cancel := context.WithTimeout(ctx, namesLimit)
	defer cancel()
	// The crash recovery before a rewind leaves the names of the databases in a file. Without that they are asked for.
	names, unknown := discarded.DatabaseNames(p.opt.StateDir)
	if unknown != nil && c.State == wal.StateShutDown {
		if err := durable.Remove(p.dataFile("standby.signal")); err != nil { // a demoted primary has it, and gets it again
			return err
		}
		if _, err = p.runSingleUser(ctx, discarded.DatabaseNamesSQL(p.opt.StateDir)); err == nil {
			names, err = discarded.DatabaseNames(p.opt.StateDir)
		}
	}
	for _, db := range databases {
		name := names[db]
		if time.Now().After(until) {
			name = "" // its tables are then only counted
		}
		if name != "" {
			_, e := p.runSingleUserIn(ctx, name, count.Script(db, s.Dir, until), "exit_on_error=off")
			err = errors.Join(err, e)
		}
		err = errors.Join(err, count.ReadTables(db, name, s.Dir, s))
	}
	return err
}
