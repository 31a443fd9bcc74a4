// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A primary must archive what its predecessors left unarchived, with the user's archive_command. If it lacks such
// segments, which are called absent, it copies a few at a time from a standby into its own pg_wal. There the archiver
// sends them, and they are removed again. If no node has them, the gap is reported.

// fetchRetryDelay is how long to wait after no standby had a missing segment.
const fetchRetryDelay = 5 * time.Second

// fetchMissing fetches unarchived segments from the standbys. A primary lacks them if it was cloned or rewound while
// the archive was behind.
//
// k.term is the state of this primary's time in office: absent has segment numbers, fetched the copies that await the
// archiver, and waitReason is for the status. have lists pg_wal with each file's archive status.
func (k *Reconciler) fetchMissing(ctx context.Context, peers []Peer, have fileStatuses) error {
	t := k.term
	for name := range t.fetched {
		if s, there := have[name]; s == statusDone || !there {
			if err := errors.Join(durable.Remove(k.dir.path(name)), k.dir.unmark(name, ".done")); err != nil {
				return err
			}
			delete(t.fetched, name)
		}
	}
	if len(t.absent) == 0 || len(t.fetched) > 0 || time.Now().Before(t.fetchAt) {
		return nil
	}
	t.fetchAt = time.Now().Add(fetchRetryDelay)
	wanted := slices.Sorted(maps.Keys(t.absent))
	var unreachable []string
	var errs []error
	for _, p := range peers {
		// Only a node that has reached this timeline is sure to have complete segments of the earlier ones.
		if p.Host == "" || p.Position.Timeline != t.timeline || p.Position.LSN < t.segmentStart(wanted[len(wanted)-1]+1) {
			unreachable = append(unreachable, string(p.Name))
		} else if err := k.fetchFrom(ctx, p, wanted); err != nil {
			unreachable, errs = append(unreachable, string(p.Name)), append(errs, fmt.Errorf("fetch wal from %s: "+
				"%w", p.Name, err))
		}
		if len(t.fetched) > 0 {
			t.fetchAt, t.waitReason, k.lastActivity = time.Time{}, "", time.Now()
			return errors.Join(errs...)
		}
	}
	lacks := fmt.Sprintf("the archive may lack the WAL from %s to %s", t.segmentName(wanted[0]),
		t.segmentName(wanted[len(wanted)-1]))
	if len(unreachable) > 0 { // the segments are given up only once every node has been asked
		t.waitReason = lacks + ", which only " + strings.Join(unreachable, " or ") + " can still have: " +
			"start that node, or make a new base backup"
		return errors.Join(errs...)
	}
	t.waitReason = ""
	clear(t.absent)
	k.reportDamage(lacks + ", which no node has any more: make a new base backup")
	return nil
}

func (k *Reconciler) fetchFrom(ctx context.Context, p Peer, wanted []uint64) error {
	t := k.term
	theirs, err := k.server.ListWAL(ctx, p)
	if err != nil {
		return err
	}
	slices.Sort(theirs)
	for _, n := range wanted {
		name := t.segmentName(n)
		if _, there := slices.BinarySearch(theirs, name); !there || len(t.fetched) >= maxInFlight {
			continue
		}
		if err := k.download(ctx, p, n); err != nil {
			return err
		}
		t.fetched[name] = true
		delete(t.absent, n)
	}
	return nil
}

func (k *Reconciler) download(ctx context.Context, p Peer, n uint64) error {
	t, name := k.term, k.term.segmentName(n)
	temp := k.dir.path("xlogtemp.pgquorum") // Postgres removes such a file after a crash
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(temp) }()
	if err := errors.Join(k.server.ReadWAL(ctx, p, name, t.segmentSize, f), f.Sync(), f.Close()); err != nil {
		return err
	}
	if info, err := os.Stat(temp); err != nil || info.Size() != int64(t.segmentSize) || !wal.SegmentInUse(temp, t.segmentStart(n)) {
		return errors.Join(fmt.Errorf("%s is not that segment", name), err)
	}
	if k.server.Pid() != t.pid { // a rewind or clone may have begun
		return errors.New("postgres has exited")
	}
	return errors.Join(k.dir.unmark(name, ".done"), durable.Rename(temp, k.dir.path(name)))
}
