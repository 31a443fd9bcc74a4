// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// target is the settings that stop a recovery at the point's moment (PROTOCOL 19.9).
//
// Given a time, Postgres replays everything up to the first commit after it. But DROP DATABASE deletes its files before its commit. So
// the WAL is read once before, and recovery stops right behind the last transaction that had ended by then.
func (p *Point) target(ctx context.Context, f *fetcher) ([]string, error) {
	if p.Time.IsZero() {
		return nil, nil
	}
	stop, err := p.stop(ctx, f)
	if stop == 0 { // Postgres gets as far as it can, and fails if that is not far enough
		return []string{"recovery_target_inclusive=on", "recovery_target_time=" + p.Time.Format("2006-01-02 15:04:05.999999-07:00")}, err
	}
	return []string{"recovery_target_inclusive=off", "recovery_target_lsn=" + stop.String()}, nil
}

// stop is where the last transaction before the moment ends, or the base backup if that is later. Zero: the WAL does not tell, because it
// is damaged, or ends before a later transaction, or has one within the base backup.
func (p *Point) stop(ctx context.Context, f *fetcher) (cluster.LSN, error) {
	stop := p.Base.End.LSN
	for n := p.of.number(p.Base.Start.LSN); ; n++ {
		name := p.of.name(n)
		got, err := f.await(ctx, name, n)
		if err != nil {
			return 0, err
		}
		var file wal.EndParams
		if err = got.err; err == nil {
			file, err = f.withNext(ctx, name, p.of.Timeline, n)
		}
		if err == nil {
			err = f.checkRecords(file, got.key, name)
		}
		if err != nil && settled(err) {
			return 0, nil
		}
		var last, later cluster.LSN
		if err == nil {
			last, later, err = wal.Until(file, p.Time)
		}
		if err == nil {
			err = os.Remove(filepath.Join(f.spool, name))
		}
		switch stop = max(stop, last); {
		case err != nil || later != 0 && later < stop:
			return 0, err
		case later != 0:
			return stop, nil
		case got.key != p.Line.walKey(name): // it is unfinished, and the moment may lie in the rest
			return 0, nil
		}
	}
}
