// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// term is what a keeper remembers while one postmaster is the primary.
type term struct {
	lineage
	pid         int
	queue       queue
	settled     cluster.Timeline // no history file up to this number was owed at the beginning
	interrupted string           // the segment that the archiver may have been at when Postgres last ended
	absent      map[uint64]bool  // inherited segments that are owed, and not here
	fetched     map[string]bool  // those that came from other nodes, until they are done
	fetchAt     time.Time
	waits       string // why absent ones cannot be had now
}

func (k *Keeper) primary(ctx context.Context, pid int, s State, c Cluster) error {
	if k.term == nil || k.term.pid != pid || k.term.timeline != s.Flush.Timeline {
		if err := k.begin(pid, s, c); err != nil {
			return err
		}
	}
	t := k.term
	current := t.number(s.Flush.LSN)
	have, err := k.dir.list()
	if err != nil {
		return err
	}
	if err := errors.Join(k.dropSuperseded(t.lineage, have), k.unblock(s, have)); err != nil {
		return err
	}
	next := t.queue.next(inOrder(have, func(name string, s status) bool { return t.doubts(name, s, current) }), have, s.Stats)
	if err := k.carryOut(ctx, next, s, have); err != nil {
		return err
	}
	k.archived = t.advance(k.archived, have, t.absent, current)
	if next.needsSuccess || t.beginsIn(current) {
		k.acted = time.Now()
		if err := k.server.SwitchWAL(ctx); err != nil {
			return err
		}
	}
	return k.fetch(ctx, c.Peers, have)
}

// begin takes over what earlier primaries may have left unarchived. A standby has marked it all as done on receipt.
func (k *Keeper) begin(pid int, s State, c Cluster) error {
	l, err := k.lineage(s.Flush.Timeline, s)
	if err != nil {
		return err
	}
	reports := []cluster.Archived{k.archived}
	for _, p := range c.Peers {
		if p.Archived != nil {
			reports = append(reports, *p.Archived)
		}
	}
	a, current := l.furthest(reports...), l.number(s.Flush.LSN)
	a.Histories = max(a.Histories, min(c.First, l.timeline))
	if err := k.dir.fillHistories(l, a.Histories); err != nil {
		return err
	}
	have, err := k.dir.list()
	if err != nil {
		return err
	}
	if a.Timeline == 0 {
		a.Timeline, a.Until = l.timeline, l.oldest(have, current)
	}
	t := &term{lineage: l, pid: pid, settled: a.Histories, queue: queue{}, absent: map[uint64]bool{}, fetched: map[string]bool{}}
	inherited := l.histories(a.Histories)
	for n := l.number(a.Until); l.timelineOf(n) != l.timeline; n++ {
		if name := l.segment(n); have.has(name) {
			inherited = append(inherited, name)
		} else {
			t.absent[n] = true
		}
	}
	for _, name := range inherited {
		if name != wal.HistoryName(l.timeline) { // this node wrote that one, so its status is true
			if err := k.dir.unmark(name, ".done"); err != nil {
				return err
			}
		}
	}
	if own := inOrder(have, func(name string, s status) bool { return s == ready && t.owns(name) }); len(own) > 0 {
		if info, err := os.Stat(k.dir.status(own[0], ".ready")); err == nil && info.ModTime().Before(s.Started) {
			t.interrupted = own[0]
		}
	}
	k.term, k.archived = t, a
	return nil
}

func (t *term) owns(name string) bool {
	timeline, _, ok := wal.ParseSegment(name, t.segmentSize)
	return ok && timeline == t.timeline
}

// doubts reports whether a file is to be archived, and may be in the archive already.
func (t *term) doubts(name string, s status, current uint64) bool {
	timeline, n, segment := wal.ParseSegment(name, t.segmentSize)
	switch {
	case s == done || wal.HighestTimeline([]string{name}) > t.timeline:
		return false
	case isHistory(name):
		return s == ready || t.queue[name] != nil || wal.HighestTimeline([]string{name}) > max(t.root(), t.settled)
	case !segment || timeline < t.timeline:
		return true
	}
	return n < current && (s == owed || name == t.interrupted || t.queue[name] != nil)
}

func (k *Keeper) carryOut(ctx context.Context, next steps, s State, have files) error {
	var errs []error
	for _, name := range next.park {
		errs = append(errs, k.dir.unmark(name, ".ready"))
	}
	for _, name := range next.archived {
		errs = append(errs, k.settle(name, have))
	}
	for _, name := range next.refused {
		errs = append(errs, k.giveUp(ctx, name, s, have))
	}
	for _, name := range next.send {
		errs = append(errs, k.send(ctx, name, s, have))
	}
	if len(next.park)+len(next.send)+len(next.refused) > 0 {
		k.acted = time.Now()
		k.server.Wake(s.Archiver)
	}
	return errors.Join(errs...)
}

// send gives a doubtful file to the archiver, unless the archive is seen to have one of that name: a bare cp and pgBackRest would replace a
// real history file with a stub.
func (k *Keeper) send(ctx context.Context, name string, s State, have files) error {
	to := destinationOf(s.Command)
	if to.slow && !k.dir.isStub(name) {
		return k.dir.markReady(name)
	}
	f, err := k.look(ctx, name, to)
	if err != nil {
		k.log.Debug("the archive cannot be looked into", "err", err)
		if k.term.queue.postpone(name) {
			return nil
		}
	}
	switch {
	case f == nothing:
		return k.dir.markReady(name)
	case f == different:
		k.conflict(name, s)
	case f == present && isSegment(name):
		k.log.Info("the archive has a file already: whether it is whole cannot be told", "file", name)
	}
	return k.settle(name, have)
}

// giveUp ends the attempts with a file that only this one fails. If the archive is seen to lack it, it blocks the archiver, as any file would.
func (k *Keeper) giveUp(ctx context.Context, name string, s State, have files) error {
	to := destinationOf(s.Command)
	if f, err := k.look(ctx, name, to); to != (destination{}) && f == nothing && err == nil {
		k.term.queue.insist(name)
		return k.dir.markReady(name)
	}
	k.log.Warn("the archive takes other files and keeps refusing one that it may have got before: it counts as archived", "file", name)
	return k.settle(name, have)
}

func (k *Keeper) look(ctx context.Context, name string, to destination) (found, error) {
	if to.dir != "" {
		return k.compare(name, to.dir)
	}
	if to.has == "" {
		return nothing, nil
	}
	scratch := filepath.Join(k.stateDir, "archived.tmp")
	defer func() { _ = os.Remove(scratch) }()
	quoted := "'" + strings.ReplaceAll(scratch, "'", `'\''`) + "'"
	switch code, err := k.server.Shell(ctx, strings.NewReplacer("%%", "%", "%f", name, "%p", quoted).Replace(to.has)); {
	case err != nil || code == 1:
		return nothing, err
	case code != 0:
		return nothing, fmt.Errorf("the look for %s ended with %d", name, code)
	}
	return present, nil
}
