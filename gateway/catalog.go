// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// A function can leave state in a session, such as a setting or a temporary table, although the statement that calls it
// shows nothing of that. Such a session must not be resumed on another server as if it had none. An "inspection", the
// gateway's own query for a session's state, would tell, but one after each statement would double the round trips.
//
// So the gateway keeps a "catalog" for each database: what its functions and procedures (routines) may do. Only the
// sessions that can have run a routine which leaves state are inspected. A routine may be created at any time, so only
// a catalog that was read after a session's last statement can clear that session.

const (
	// rollbackCatalogWait is how long the error for a lost transaction waits for the next server's catalog.
	rollbackCatalogWait = 2 * time.Second
	// routineInspectionPause spaces the inspections of all sessions that routines may have changed, outside a switchover.
	routineInspectionPause = 50 * time.Millisecond
	maxCatalogs            = 1024
)

// catalogCache has the catalog of each database that clients use (PROTOCOL 16.25).
type catalogCache struct {
	asking sync.Mutex // held while a node is asked for changes: many databases must not use up maxLookups

	mu        sync.Mutex
	databases map[[3]string]*sharedCatalog // by cluster, name and standby
	freeAt    time.Time                    // see nextTurn
}

func databaseOf(c *pgsession.Client) string {
	name := cmp.Or(c.Parameter("database"), c.Parameter("user"))
	return name[:min(len(name), pgsession.NameMax)]
}

func (cc *catalogCache) of(to Target, c *pgsession.Client) *sharedCatalog {
	cc.mu.Lock()
	defer cc.mu.Unlock()
	key := [3]string{to.cluster, databaseOf(c)}
	if to.reads { // a standby, which may lack a routine that other servers have
		key[2] = string(to.Node)
	}
	if cc.databases[key] == nil {
		if cc.databases == nil || len(cc.databases) == maxCatalogs { // sessions keep theirs
			cc.databases = map[[3]string]*sharedCatalog{}
		}
		cc.databases[key] = &sharedCatalog{visiting: make(chan struct{}, 1)}
	}
	return cc.databases[key]
}

// nextTurn reserves a time for an inspection, and returns how far away it is.
func (cc *catalogCache) nextTurn() time.Duration {
	cc.mu.Lock()
	defer cc.mu.Unlock()
	wait := max(0, time.Until(cc.freeAt))
	cc.freeAt = time.Now().Add(wait + routineInspectionPause)
	return wait
}

// sharedCatalog is the catalog of one database. Any of its sessions reads it for all.
type sharedCatalog struct {
	visiting chan struct{} // held while a session logs in only to read it
	resuming sync.Mutex    // held while it is read on a new server

	mu       sync.Mutex
	catalog  *pgsession.Catalog
	readAt   time.Time // when its reading began
	failedAt time.Time // when readSince last failed

	refresher catalogRefresher // decides when it is checked for changes
}

// since returns the catalog if it was read after t, or else nil.
func (sc *sharedCatalog) since(t time.Time) *pgsession.Catalog {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if sc.readAt.Before(t) {
		return nil
	}
	return sc.catalog
}

// untriedSince reports whether there is no catalog, and no reading on a new server has failed after t.
func (sc *sharedCatalog) untriedSince(t time.Time) bool {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	return sc.catalog == nil && sc.failedAt.Before(t)
}

// current returns the catalog unless it is overdue for a check, or a session may have outdated it.
func (sc *sharedCatalog) current() *pgsession.Catalog {
	t, settled := sc.refresher.currentSince()
	if !settled {
		return nil
	}
	return sc.since(t)
}

func (sc *sharedCatalog) store(c *pgsession.Catalog, readAt time.Time) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if readAt.After(sc.readAt) {
		sc.catalog, sc.readAt = c, readAt
	}
}

// readSince is since, but reads the catalog on a session's unused server if it has to. That needs a turn which does not
// lapse: the query is costly, and gives up on a lock by itself.
func (sc *sharedCatalog) readSince(t time.Time, cs *clientSession, b *backend) (*pgsession.Catalog, error) {
	sc.resuming.Lock()
	defer sc.resuming.Unlock()
	if c := sc.since(t); c != nil {
		return c, nil
	}
	defer cs.g.queuesAt(b.to).awaitedCatalogs.await(b.turn.since, b.turn.database).end()
	defer closeAfter(b.proxyConn, reauthTimeout)()
	began := time.Now()
	c, err := pgsession.ReadCatalog(b.Server, sc.since(time.Time{}))
	if err != nil {
		sc.mu.Lock()
		defer sc.mu.Unlock()
		sc.failedAt = time.Now()
		return nil, fmt.Errorf("read the functions of its database: %w", err)
	}
	sc.store(c, began)
	cs.g.noteAdvance(cs.port)
	return c, nil
}

// routineWatch keeps a session informed of its database's routines. If they may have changed it, it has the session inspected
// once that is idle, so that it survives a crash. The session's lock guards it.
type routineWatch struct {
	cs        *clientSession
	shared    *sharedCatalog
	user      string
	failure   view.LimitCause // why the last refresh has failed for that user; empty: it has not
	oldest    time.Time       // an earlier catalog may have routines that the session cannot have run
	activeAt  time.Time       // when the client last had work on a server
	usedSince time.Time       // when it first had
	unlogged  unloggedData    // of the last primary that it has used
	timer     *time.Timer
	armed     bool
	hasTurn   bool // the timer is set to its turn for an inspection

	limits sessionLimits // what the database would deny the session at a failover, for the statistics
	visits atomic.Bool   // the session logs in only for the catalog, which decides an outcome even if the client has left
}

// start is called after the login.
func (w *routineWatch) start(cs *clientSession, to Target) {
	shared := cs.g.catalogs.of(to, cs.client)
	*w = routineWatch{cs: cs, shared: shared, user: cs.client.Parameter("user"), oldest: shared.refresher.overdueBefore(), unlogged: cs.g.unloggedDataAt(to)}
	w.update()
}

// update gives the session the latest catalog.
func (w *routineWatch) update() {
	w.failure = w.shared.refresher.failureOf(w.user)
	w.cs.state.UseCatalog(w.shared.since(w.oldest))
}

func (w *routineWatch) delay() time.Duration {
	return max(time.Duration(w.cs.g.inspectionDelay.Load()), minPollInterval)
}

// active records that a statement was answered, or lost with its server.
func (w *routineWatch) active(now time.Time) {
	if w.usedSince.IsZero() {
		w.usedSince = now
	}
	w.activeAt = now
	if w.armed {
		return
	}
	w.armed = true
	if w.timer == nil {
		w.timer = time.AfterFunc(w.delay(), w.check)
	} else {
		w.timer.Reset(w.delay())
	}
}

// check repeats until the session's last statement is judged by a later catalog, and any inspection has begun.
func (w *routineWatch) check() {
	cs := w.cs
	defer cs.recoverPanic()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	w.armed = cs.attached()
	if !w.armed {
		return
	}
	stale := w.stale()
	w.refresh(w.shared.refresher.dueBefore())
	w.update()
	cs.publishPin() // why a failover would end the session, for the statistics
	w.limits.publish(cs)
	next, hadTurn := w.delay(), w.hasTurn
	w.hasTurn = false
	// A session that needs an inspection, and has been idle for a while, first reserves a turn. The next call inspects
	// it.
	switch {
	case !cs.state.MayHideState() || cs.state.InTransaction() || time.Since(w.activeAt) < w.delay()/2:
	case hadTurn:
		cs.inspect(false)
	default:
		next, w.hasTurn = cs.g.catalogs.nextTurn(), true
	}
	w.armed = stale || cs.state.MayHideState()
	if w.armed {
		w.timer.Reset(next)
	}
}

// stale reports whether the session has run statements that only a newer catalog can judge.
func (w *routineWatch) stale() bool {
	return w.cs.state.NeedsCatalog() && w.shared.since(w.activeAt) == nil
}

// refresh has a stale catalog checked in the background, unless that has begun after t. It reports whether a catalog from after t
// is still to come. A later check does not count: with many databases, some are always in the queue.
func (w *routineWatch) refresh(t time.Time) (awaited bool) {
	return w.cs.attached() && w.stale() && w.beginRefresh(t) && w.shared.since(t) == nil
}

// beginRefresh is refresh for any catalog. The session has a server.
func (w *routineWatch) beginRefresh(t time.Time) (running bool) {
	cs := w.cs
	begin, running := w.shared.refresher.claim(w.user, t)
	if begin {
		go catalogRefresh{cs: cs, shared: w.shared, at: cs.server.to, user: w.user}.run(cs.g.linkCtx)
	}
	return running
}

// judgeLoss gives a session that has lost its server the best catalog to be had, if its work would count as rolled back
// (PROTOCOL 16.27). The caller does not hold the session's lock.
func (w *routineWatch) judgeLoss(ctx context.Context) {
	cs := w.cs
	cs.mu.Lock()
	w.update()
	needed, stale := cs.state.RollbackNeedsCatalog(), w.stale()
	cs.mu.Unlock()
	if !needed {
		return
	}
	if stale {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		shared, began := w.shared, time.Now()
		defer time.AfterFunc(rollbackCatalogWait, func() {
			// Without any catalog the client would get 08007, only because other databases have come first.
			awaitsTurn := shared.untriedSince(began) && cs.g.timeBehindOthers(cs.port, began) > 0
			if !awaitsTurn {
				cancel()
			}
		}).Stop()
		_, _ = w.current(ctx) // otherwise the latest one has to do
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := w.shared.since(time.Time{})
	cs.state.UseCatalog(c)
	if c == nil {
		cs.state.MissCatalog()
	}
}

// checkResume fails if routines may have left state in the session that a new server would lack. The caller does not hold the
// session's lock.
func (w *routineWatch) checkResume(b *backend) error {
	w.cs.mu.Lock()
	w.shared = w.cs.g.catalogs.of(b.to, w.cs.client)
	if b.to.reads {
		w.activeAt = time.Now() // the standby has only just been seen to have all that the session has used
	}
	needed, activeAt := w.cs.state.NeedsCatalog(), w.activeAt
	w.cs.mu.Unlock()
	if !needed {
		return nil
	}
	c, err := w.shared.readSince(activeAt, w.cs, b)
	if err != nil {
		return err
	}
	w.cs.mu.Lock()
	defer w.cs.mu.Unlock()
	return w.cs.state.CheckRoutines(c)
}

// current returns a catalog that was read after the last statement of a session that has no server. Unless another
// session has read one, it logs in at the next server just for that: a "visit". The caller does not hold the session's
// lock.
func (w *routineWatch) current(ctx context.Context) (*pgsession.Catalog, error) {
	cs := w.cs
	cs.mu.Lock()
	shared, activeAt := w.shared, w.activeAt
	cs.mu.Unlock()
	select {
	case shared.visiting <- struct{}{}:
		defer func() { <-shared.visiting }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	w.visits.Store(true)
	defer w.visits.Store(false)
	began := time.Now()
	limit := began.Add(cs.g.opt.Wait + cs.g.Wait()) // there was a primary a moment ago, so this is a second failover
	for visits := 0; ; visits++ {
		switch c := shared.since(activeAt); {
		case c != nil:
			return c, nil
		case !cs.client.CanReauthenticate():
			return nil, errors.New("it used " + pgsession.PinLogin)
		case time.Now().After(limit):
			return nil, errNoPrimary
		}
		b, err := cs.loginAgain(ctx)
		if visits == 0 { // later ones must not extend the limit for ever
			limit = limit.Add(cs.g.timeBehindOthers(cs.port, began))
		}
		if errors.Is(err, rejectReason(reasonNoPrimary)) && ctx.Err() == nil {
			continue
		}
		if err != nil {
			return nil, err
		}
		_, err = shared.readSince(activeAt, cs, b)
		w.endVisit(b, err == nil)
		if _, refused := errors.AsType[*pgsession.RefusedError](err); refused { // after other errors, this server is lost too
			return nil, err
		}
	}
}

// endVisit gives up a server on which only the catalog was read. A spare, which is a connection that was opened for the
// session before the promotion, is put back: it is still good for the session's next message.
func (w *routineWatch) endVisit(b *backend, succeeded bool) {
	g := w.cs.g
	b.turn.end()
	g.unregister(b.proxyConn)
	if b.spare == nil || !succeeded {
		_, _ = b.Write(terminate)
		b.closeServer()
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	b.spare.set.keep(w.cs, b.spare)
}
