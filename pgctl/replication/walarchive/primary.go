// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A standby marks all WAL as archived when it receives it. So after a failover, PostgreSQL would never send what the
// old primary had left unarchived. The new primary makes up for that (PROTOCOL 12.13.b):
//
//  1. It takes the furthest archive progress that any node knows, and removes the .done of each file inherited after
//     it.
//  2. Those files are uncertain: the old primary may have archived them after its last report. Each is looked up in the
//     archive if that is possible, and otherwise marked .ready. If it fails, it is parked: it loses its .ready for a
//     while.
//  3. Inherited segments that this node lacks are fetched from standbys.
//
// A stub is a history file without any WAL, for a timeline number that an election has skipped.

// primaryTerm is the state kept while one postmaster is the primary.
type primaryTerm struct {
	lineage
	pid           int
	queue         retryQueue       // the attempts to archive uncertain files
	historiesDone cluster.Timeline // no history file up to this timeline was pending at the start
	interrupted   string           // the segment that the archiver may have been copying when Postgres last stopped
	absent        map[uint64]bool  // inherited segments that are pending and missing here
	fetched       map[string]bool  // segments fetched from standbys, until they are done
	fetchAt       time.Time        // no fetch is tried before this
	waitReason    string           // why the absent segments cannot be fetched now
}

func (k *Reconciler) reconcilePrimary(ctx context.Context, pid int, s State, c Cluster) error {
	if k.term == nil || k.term.pid != pid || k.term.timeline != s.Flush.Timeline {
		if err := k.beginTerm(pid, s, c); err != nil {
			return err
		}
	}
	t := k.term
	current := t.segmentNo(s.Flush.LSN)
	have, err := k.dir.list()
	if err != nil {
		return err
	}
	// Superseded segments belong to earlier timelines, and no restore reads them.
	if err := errors.Join(k.dropSuperseded(t.lineage, have), k.unblockArchiver(s, have)); err != nil {
		return err
	}
	next := t.queue.plan(inArchiverOrder(have, func(name string, s status) bool {
		return t.isUncertain(name, s,
			current)
	}), have, s.Stats)
	if err := k.applyActions(ctx, next, s, have); err != nil {
		return err
	}
	k.archived = t.advance(k.archived, have, t.absent, current)
	// A switch gives the archiver a new file. Parked files wait for such a success, and the old timeline's last WAL is
	// archived only with the first segment of this one.
	if next.needsSuccess || t.beginsIn(current) {
		k.lastActivity = time.Now()
		if err := k.server.SwitchWAL(ctx); err != nil {
			return err
		}
	}
	return k.fetchMissing(ctx, c.Peers, have)
}

// beginTerm takes over what earlier primaries may have left unarchived. A standby marks all WAL as done on receipt.
func (k *Reconciler) beginTerm(pid int, s State, c Cluster) error {
	l, err := k.readLineage(s.Flush.Timeline, s)
	if err != nil {
		return err
	}
	reports := []cluster.Archived{k.archived}
	for _, p := range c.Peers {
		if p.Archived != nil {
			reports = append(reports, *p.Archived)
		}
	}
	a, current := l.furthestProgress(reports...), l.segmentNo(s.Flush.LSN)
	// a is the progress: every segment before Until is archived, and every history file up to Histories. Timelines up
	// to c.First, on which the cluster was bootstrapped, are not its to archive.
	a.Histories = max(a.Histories, min(c.First, l.timeline))
	if err := k.dir.fillHistories(l, a.Histories); err != nil {
		return err
	}
	have, err := k.dir.list()
	if err != nil {
		return err
	}
	if a.Timeline == 0 { // no node knows the progress, so all WAL that is here is sent
		a.Timeline, a.Until = l.timeline, l.oldestContiguous(have, current)
	}
	t := &primaryTerm{lineage: l, pid: pid, historiesDone: a.Histories, queue: retryQueue{},
		absent: map[uint64]bool{}, fetched: map[string]bool{}}
	inherited := l.historyFiles(a.Histories)
	for n := l.segmentNo(a.Until); l.timelineOf(n) != l.timeline; n++ {
		if name := l.segmentName(n); have.has(name) {
			inherited = append(inherited, name)
		} else {
			t.absent[n] = true
		}
	}
	for _, name := range inherited {
		if name != wal.HistoryName(l.timeline) { // this node wrote that one, so its status is right
			if err := k.dir.unmark(name, ".done"); err != nil {
				return err
			}
		}
	}
	// If this timeline's oldest ready segment was ready before Postgres started, the archive may have a part of it.
	if own := inArchiverOrder(have, func(name string, s status) bool {
		return s == statusReady &&
			t.owns(name)
	}); len(own) > 0 {
		if info, err := os.Stat(k.dir.status(own[0], ".ready")); err == nil && info.ModTime().Before(s.Started) {
			t.interrupted = own[0]
		}
	}
	k.term, k.archived = t, a
	return nil
}

func (t *primaryTerm) owns(name string) bool {
	timeline, _, ok := wal.ParseSegment(name, t.segmentSize)
	return ok && timeline == t.timeline
}

// isUncertain reports whether a file must be archived but may be in the archive already.
func (t *primaryTerm) isUncertain(name string, s status, current uint64) bool {
	timeline, n, segment := wal.ParseSegment(name, t.segmentSize)
	switch {
	case s == statusDone || wal.HighestTimeline([]string{name}) > t.timeline:
		return false
	case isHistory(name):
		return s == statusReady || t.queue[name] != nil || wal.HighestTimeline([]string{name}) > max(t.root(),
			t.historiesDone)
	case !segment || timeline < t.timeline:
		return true
	}
	return n < current && (s == statusPending || name == t.interrupted || t.queue[name] != nil)
}

func (k *Reconciler) applyActions(ctx context.Context, next actions, s State, have fileStatuses) error {
	var errs []error
	for _, name := range next.park {
		errs = append(errs, k.dir.unmark(name, ".ready"))
	}
	for _, name := range next.archived {
		errs = append(errs, k.markArchived(name, have))
	}
	for _, name := range next.refused {
		errs = append(errs, k.giveUp(ctx, name, s, have))
	}
	for _, name := range next.send {
		errs = append(errs, k.submit(ctx, name, s, have))
	}
	if len(next.park)+len(next.send)+len(next.refused) > 0 {
		k.lastActivity = time.Now()
		k.server.Wake(s.Archiver)
	}
	return errors.Join(errs...)
}

// submit marks an uncertain file as .ready, unless the archive is seen to have that name: a plain cp and pgBackRest
// would replace a real history file with a stub.
//
// destinationOf derives from archive_command how to look into the archive. It is zero for an unknown command.
func (k *Reconciler) submit(ctx context.Context, name string, s State, have fileStatuses) error {
	to := destinationOf(s.Command)
	if to.slow && !k.dir.isStub(name) { // a lookup would cost as much as trying it
		return k.dir.markReady(name)
	}
	f, err := k.lookUp(ctx, name, to)
	if err != nil {
		k.log.Debug("cannot inspect the archive", "err", err)
		// On its first attempt the file is parked, until another one's success shows that the archive is reachable.
		if k.term.queue.postpone(name) {
			return nil
		}
	}
	switch {
	case f == notFound:
		return k.dir.markReady(name)
	case f == foundDifferent:
		k.reportConflict(name, s)
	case f == foundUnverified && isSegment(name):
		k.log.Info("the archive already has this file, but its content cannot be verified", "file", name)
	}
	return k.markArchived(name, have)
}

// giveUp stops retrying a file that fails while others succeed. If the archive is seen to lack it, it stays and blocks
// the archiver, as any file would.
func (k *Reconciler) giveUp(ctx context.Context, name string, s State, have fileStatuses) error {
	to := destinationOf(s.Command)
	if f, err := k.lookUp(ctx, name, to); to != (destination{}) && f == notFound && err == nil {
		k.term.queue.pin(name)
		return k.dir.markReady(name)
	}
	k.log.Warn("the archive keeps rejecting only this file, which it may already have: marking it as archived",
		"file", name)
	return k.markArchived(name, have)
}
