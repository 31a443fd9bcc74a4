// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A restore to a time stops before the first transaction that ended after it, by the timestamps in the WAL. If the
// primary's clock was ahead for a while, that transaction may really be older than the target, and the restore would
// silently lack commits. Two signs show this: a later record has an earlier time, or the bucket already had the record
// long before its time. The restore is then refused, and the error offers LSNs as targets instead.

// commitJitter is how far the times of commits may be out of order under a right clock: a backend reads it before it writes
// its record.
const commitJitter = 5 * time.Second

// clockCheck reads on after the first transaction that ended after a target time. If a later one claims to be older, a clock
// was wrong, and the first may really precede the target (PROTOCOL 19.9).
type clockCheck struct {
	target, first time.Time // first is the time of the first transaction that ended after target

	older   time.Time   // of the first later transaction that claims to precede first; zero: the times are in order
	through cluster.LSN // the end of the last transaction that may precede the target
	lastEnd cluster.LSN // of the last transaction read
}

func (c *clockCheck) read(at time.Time, end cluster.LSN) {
	if c.older.IsZero() && c.first.Sub(at) > commitJitter {
		c.older, c.through = at, c.lastEnd
	}
	c.lastEnd = end
	if !at.After(c.target) {
		c.through = end
	}
}

// checkClocks fails if the place that a search has found for a time rests on a wrong clock. It reads the WAL up to the next
// base backup, which serves the later targets.
func (q Search) checkClocks(ctx context.Context, s inventory, p *RestorePlan, stop stopFinder) error {
	// stop.next is where the first transaction that ended after the target lies, and stop.nextAt its time.
	until := ^cluster.LSN(0)
	for _, b := range p.bases {
		if b.Start.LSN > stop.next && b.Began.After(stop.nextAt) {
			until = min(until, b.End.LSN)
		}
	}
	c := clockCheck{target: stop.target.Time, first: stop.nextAt}
	q.Spool, q.KeepWAL = q.Spool+"/later", false // scan removes its spool, and the one above holds WAL for the replay
	err := q.scan(ctx, p, stop.next, func(r wal.Record) bool {
		if at, ends := r.TransactionEnd(); ends {
			c.read(at, r.End)
		}
		return r.End < until
	})
	if !isFinal(err) && !errors.Is(err, bucket.ErrNoKey) { // a loss after the target is no obstacle
		return err
	}
	evidence := "is followed by one of " + c.older.UTC().Format(time.RFC3339)
	if c.older.IsZero() {
		stored, early := s.storedBeforeItsTime(stop.next, stop.nextAt)
		if !early {
			return nil
		}
		evidence, c.through = "was already stored at "+stored.UTC().Format(time.RFC3339), c.lastEnd
	}
	return fmt.Errorf("a clock was wrong, so %s has no certain place in the WAL: a commit of %s %s. Name an LSN as the target: "+
		"%s is before the commits in doubt, and %s after them. pgquorum backups --drops gives the LSN before each dropped table",
		stop.target, stop.nextAt.UTC().Format(time.RFC3339), evidence,
		RecoveryTarget{Line: s.repo.ID, LSN: stop.end}, RecoveryTarget{Line: s.repo.ID, LSN: c.through})
}

// storedBeforeItsTime compares a record's time with the clock of the store or, in the unfinished segment, with ours. That shows
// a clock which is still ahead.
func (s inventory) storedBeforeItsTime(record cluster.LSN, at time.Time) (stored time.Time, early bool) {
	stored = time.Now()
	if i, found := s.search(s.repo.walKey(s.lineage.segmentName(s.lineage.segmentNo(record)))); found {
		stored = s.objects[i].Modified
	}
	return stored, at.Sub(stored) > maxClockSkew
}
