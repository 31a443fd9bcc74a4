// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	listEvery   = 6 * time.Hour
	standbyWait = 10 * time.Minute // before the primary itself makes a base backup, although there are other nodes
	silentLimit = time.Minute      // an order whose node does not work at it is given to another one
	lateBase    = 36 * time.Hour   // when an operator is told
	lateWAL     = 30 * time.Minute // for the archive to get the end of a base backup's WAL
)

// chief is what a primary keeps in mind about base backups.
type chief struct {
	reign  reign
	began  time.Time // the reign
	asked  int
	listed time.Time
	bases  []Base
	hole   cluster.LSN // the first WAL that is missing behind the last base backup; zero: none

	order int64 // the number of the last order: when it was given
	to    cluster.Incarnation
	heard time.Time // when the node that has the order was at it last
	wants time.Time // since when a base backup is due and nobody could make it
	tried map[cluster.Incarnation]time.Time

	trial    trial
	answered int    // asked, when the last order has ended that an operator had asked for
	failure  string // why that backup cannot be restored
}

// makeBases makes base backups on this node when the primary says so. As the primary it decides when, and who.
func (a *Archiver) makeBases(ctx context.Context) {
	var c chief
	var made int64
	logged := ""
	for ctx.Err() == nil {
		at, changed := a.look()
		if at.Cluster == "" || !at.Primary && !at.Follows || at.Primary && a.writes(at) == nil {
			wait(ctx, changed, lookEvery)
			continue
		}
		order, maker := at.Told.Order, at.Told.Maker
		if at.Primary {
			err := a.lead(ctx, &c, at)
			if text := fmt.Sprint(err); text != logged {
				if logged = text; err != nil {
					a.Log.Warn("the base backups cannot be listed", "err", err)
				}
			}
			a.sayOf(&c, err)
			order, maker = c.order, c.to
		}
		if maker != at.Self || order == made {
			wait(ctx, changed, 10*time.Second)
			continue
		}
		err := a.make(ctx, at, time.UnixMilli(order))
		failed := ""
		if err != nil {
			a.Log.Warn("no base backup was made", "err", err)
			failed = fmt.Sprintf("%s: %.1000s", a.Node, err)
		}
		made = order
		a.say(func(out *cluster.Archive, _ *troubles) { out.Made, out.Failed, out.Doing = order, failed, "" })
	}
}

// lead gives an order when a base backup is due.
func (a *Archiver) lead(ctx context.Context, c *chief, at Scene) error {
	if c.reign != at.reign() {
		*c = chief{reign: at.reign(), began: time.Now(), asked: c.asked, tried: map[cluster.Incarnation]time.Time{}}
	}
	if err := a.list(ctx, c, at); err != nil || c.listed.IsZero() {
		return err
	}
	now := time.Now()
	if c.order != 0 {
		if a.waits(c, at, now) {
			return nil
		}
		c.listed = time.Time{}
		if err := a.list(ctx, c, at); err != nil {
			return err
		}
		if n := len(c.bases); n == 0 || c.bases[n-1].Began.UnixMilli() < c.order {
			c.tried[c.to] = now
		}
		if c.asked > c.answered {
			c.answered, c.failure = c.asked, c.verdict(a.failedWith(c, at))
		}
		c.order, c.to = 0, 0
	}
	why := due(now, c.bases, c.hole)
	if at.Asked > c.asked {
		why = "an operator has asked for it"
		clear(c.tried) // the cause of the last failures may be gone
	}
	if n := len(c.bases); n > 0 && c.bases[n-1].Began.Unix() == now.Unix() { // it would have the id of the last one
		return nil
	}
	if why == "" {
		return nil
	}
	c.to = choose(now, at.Standbys, c.tried)
	if c.wants.IsZero() {
		c.wants = now
	}
	if c.to == 0 && (len(at.Standbys) == 0 || at.Asked > c.asked || now.Sub(c.wants) > standbyWait) {
		if last, ok := c.tried[at.Self]; ok && now.Sub(last) < standbyWait {
			return nil
		}
		c.to = at.Self
	}
	if c.to != 0 {
		a.Log.Info("a base backup begins", "reason", why, "node", c.to.String())
		c.order, c.heard, c.wants, c.asked = now.UnixMilli(), now, time.Time{}, at.Asked
	}
	return nil
}

// failedWith is what the node that had the order says of its failure; empty: nothing.
func (a *Archiver) failedWith(c *chief, at Scene) string {
	if c.to == at.Self {
		a.mu.Lock()
		defer a.mu.Unlock()
		return a.said.Failed
	}
	for _, s := range at.Standbys {
		if s.ID == c.to && s.Made == c.order {
			return s.Failed
		}
	}
	return ""
}

// verdict says why the backup of an order that has ended cannot be restored; empty: it can. It goes by the bucket, not by the maker's word.
func (c *chief) verdict(makerSaid string) string {
	switch {
	case !slices.ContainsFunc(c.bases, func(b Base) bool { return b.Began.UnixMilli() == c.order }):
		return cmp.Or(makerSaid, "the node that was to make it has stopped or given up: see the logs of the nodes")
	case c.hole != 0:
		return "WAL is missing in the archive at " + c.hole.String()
	}
	return c.trial.trouble()
}

// waits says whether an order is still being carried out.
func (a *Archiver) waits(c *chief, at Scene, now time.Time) bool {
	if c.to == at.Self {
		a.mu.Lock()
		defer a.mu.Unlock()
		return a.said.Made != c.order
	}
	for _, s := range at.Standbys {
		if s.ID != c.to || s.Made == c.order {
			continue
		}
		if s.Doing != "" {
			c.heard = now
		}
		return now.Sub(c.heard) < silentLimit
	}
	return false
}

// list looks at the base backups that there are, and whether all WAL behind them is there.
func (a *Archiver) list(ctx context.Context, c *chief, at Scene) (err error) {
	a.mu.Lock()
	sent, hole := a.said.Sent, a.hole
	a.hole = false
	a.mu.Unlock()
	defer func() {
		if err != nil && hole { // a bucket that does not answer must not hide it
			a.mu.Lock()
			a.hole = true
			a.mu.Unlock()
		}
	}()
	if sent == 0 || time.Since(c.listed) < listEvery && !hole { // the archive may have nothing yet
		return nil
	}
	l, err := a.open(ctx, at)
	if err != nil {
		return err
	}
	bases, err := l.Bases(ctx)
	if err != nil {
		return err
	}
	names, err := l.names(ctx)
	if err != nil {
		return err
	}
	of := at.lineage(l)
	if err := l.sendHistory(ctx, of); err != nil { // a rule of the store may delete objects by their age
		return err
	}
	t, err := l.lastTrial(ctx)
	if err != nil {
		return err
	}
	bases = of.under(bases)
	c.bases, c.hole, c.trial, c.listed = bases, 0, t, time.Now()
	if len(bases) > 0 {
		c.hole = gap(names, of, bases[len(bases)-1].Start.LSN, sent)
	}
	a.say(func(out *cluster.Archive, tr *troubles) {
		out.Last, out.Since, out.Tried, out.TriedS = nil, 0, 0, 0
		if n := len(bases); n > 0 {
			b := bases[n-1]
			out.Last = &cluster.BaseBackup{At: b.Began.Unix(), Node: cluster.NodeName(b.Node), Bytes: b.Bytes, Stored: b.Stored}
			out.Since = since(names, of, bases, sent).Unix()
		}
		if tr.trying = t.trouble(); tr.trying == "" && !a.NoTrial && len(bases) > 0 {
			tr.trying = t.overdue(time.Now(), l.Began)
		}
		if out.TrialOverdue = tr.trying != ""; !t.At.IsZero() && t.Error == "" {
			out.Tried, out.TriedS = t.At.Unix(), int64(t.Took.Seconds())
		}
	})
	return nil
}

// since is the first moment from which on every one can be restored.
func since(names []string, of lineage, bases []Base, end cluster.LSN) time.Time {
	first := len(bases) - 1
	for ; first > 0 && gap(names, of, bases[first-1].Start.LSN, end) == 0; first-- {
	}
	return bases[first].Ended
}

// sayOf tells what a primary has ordered, and what an operator has to know.
func (a *Archiver) sayOf(c *chief, err error) {
	a.say(func(out *cluster.Archive, t *troubles) {
		out.Order, out.Maker, t.basing = c.order, c.to, ""
		out.Answered, out.Failure, t.listError = c.answered, c.failure, ""
		if err != nil {
			t.listError = err.Error()
		}
		switch {
		case err != nil && time.Since(c.listed) > listEvery+lateArchive: // at once, if nothing was listed yet
			t.basing = err.Error()
		case c.hole != 0:
			t.basing = "WAL is missing in the archive, so nothing behind " + c.hole.String() + " can be restored before the next base backup is complete"
		case len(c.bases) == 0 && (len(c.tried) > 0 || time.Since(c.began) > lateBase):
			t.basing = "the first base backup could not be made, so nothing can be restored yet: see the logs"
		case len(c.bases) > 0 && time.Since(c.bases[len(c.bases)-1].Began) > lateBase:
			t.basing = "the newest base backup is from " + c.bases[len(c.bases)-1].Began.Format(time.RFC3339) + ", and no newer one could be made: see the logs"
		}
	})
}

// make makes a base backup, reads it back, and deletes what is not needed any more.
func (a *Archiver) make(ctx context.Context, at Scene, when time.Time) (err error) {
	doing := func(text string) { a.say(func(out *cluster.Archive, _ *troubles) { out.Doing = text }) }
	doing("beginning a base backup")
	l, err := a.open(ctx, at)
	if err != nil {
		return err
	}
	if there, err := l.has(ctx, l.baseFile(baseID(a.Node, when))); there || err != nil {
		return err // this process began again after it was complete
	}
	if off := time.Since(when); off.Abs() > clockError { // a wrong date would decide what is deleted
		return fmt.Errorf("it was ordered for %s, and here it is %s: is a clock wrong, or did an earlier attempt end?", when.UTC().Format(time.RFC3339), time.Now().UTC().Format(time.RFC3339))
	}
	defer func() {
		if err != nil { // attempt after attempt would fill the bucket
			err = errors.Join(err, l.dropUnfinished(ctx, baseID(a.Node, when)))
		}
	}()
	var estimate int64
	if last := at.Told.Last; last != nil {
		estimate = last.Bytes
	}
	b, err := l.copyBase(ctx, a.Node, at.Server, when, meter(doing, "copying the data", estimate))
	if err != nil {
		return err
	}
	doing("waiting for the WAL of the base backup (" + cluster.RoughSize(uint64(b.Bytes)) + " copied)")
	if err := a.awaitWAL(ctx, b.End.LSN); err != nil {
		return err
	}
	now, _ := a.look()
	of := now.lineage(l)
	if err := l.finish(ctx, &b, of, meter(doing, "reading the base backup back", b.Bytes)); err != nil {
		return err
	}
	a.Log.Info("a base backup is complete, and was read back", "id", b.ID, "data", cluster.RoughSize(uint64(b.Bytes)),
		"stored", cluster.RoughSize(uint64(b.Stored)), "took", b.Ended.Sub(b.Began).Round(time.Second).String())
	if err := a.tryRestore(ctx, l, doing); err != nil {
		a.Log.Warn("the result of the trial restore is not known, so old backups are not deleted", "err", err)
		return nil
	}
	doing("deleting old backups")
	if err := l.sweep(ctx, of, longest(a.Keep, now.Standbys)); err != nil {
		a.Log.Warn("old backups are not deleted", "err", err)
	}
	return nil
}

// meter tells of a step at once, and then of its bytes once a second. total is an estimate; zero: there is none.
func meter(doing func(string), step string, total int64) func(bytes int64) {
	var told time.Time
	tell := func(bytes int64) {
		if time.Since(told) < time.Second {
			return
		}
		told = time.Now()
		text := step + ": " + cluster.RoughSize(uint64(bytes))
		if total > 0 && total >= bytes {
			text += " of about " + cluster.RoughSize(uint64(total))
		}
		doing(text)
	}
	tell(0)
	return tell
}

// dropUnfinished deletes the files of a base backup that does not count.
func (l *Line) dropUnfinished(ctx context.Context, id string) error {
	if counts, err := l.has(ctx, l.baseFile(id)); counts || err != nil { // it may be there although its writer got an error
		return err
	}
	objects, err := l.bucket.List(ctx, l.key("base", id)+"/")
	if err != nil {
		return err
	}
	var keys []string
	for _, o := range objects {
		keys = append(keys, o.Key)
	}
	return l.bucket.Delete(ctx, keys...)
}

// finish reads a base backup back, and only then writes that there is one.
func (l *Line) finish(ctx context.Context, b *Base, of lineage, progress func(bytes int64)) error {
	if err := l.readBack(ctx, *b, of, progress); err != nil {
		return err
	}
	b.Ended = time.Now().UTC()
	return l.writeJSON(ctx, l.baseFile(b.ID), b, false)
}

// awaitWAL waits until the archive has all WAL before a place.
func (a *Archiver) awaitWAL(ctx context.Context, end cluster.LSN) error {
	limit := time.Now().Add(lateWAL)
	for {
		at, changed := a.look()
		sent := at.Told.Sent
		if at.Primary {
			a.mu.Lock()
			sent = a.said.Sent
			a.mu.Unlock()
			changed = nil
		}
		switch {
		case sent >= end:
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case time.Now().After(limit):
			return fmt.Errorf("the archive has not got its WAL up to %s in %s", end, lateWAL)
		}
		wait(ctx, changed, time.Second)
	}
}

// sweep deletes what is not needed any more. After a trial that failed it deletes nothing: an old backup may be the last good one.
func (l *Line) sweep(ctx context.Context, of lineage, keep time.Duration) error {
	t, err := l.lastTrial(ctx)
	if err != nil {
		return err
	}
	if t.Error != "" {
		return errors.New("the last trial restore has failed")
	}
	bases, err := l.Bases(ctx)
	if err != nil {
		return err
	}
	objects, err := l.bucket.List(ctx, l.ID+"/")
	if err != nil {
		return err
	}
	return l.bucket.Delete(ctx, outdated(time.Now(), keep, l, of, bases, objects)...)
}
