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

	"github.com/pgquorum/pgquorum/internal/pgsession"
)

const (
	// catalogInterval is how often the routines of a database are checked for changes while its sessions work.
	catalogInterval = 5 * time.Second
	// catalogRetryDelay spares the server's log if a role may not read the catalog.
	catalogRetryDelay = time.Minute
	// routineInspectionPause spaces the inspections of all sessions that routines may have changed, outside a switchover.
	routineInspectionPause = 50 * time.Millisecond
	maxCatalogs            = 1024
)

// catalogCache has the catalog of each database that clients use (PROTOCOL 16.25).
type catalogCache struct {
	mu        sync.Mutex
	databases map[[3]string]*sharedCatalog // by cluster, name and standby
	freeAt    time.Time                    // see nextTurn
}

func (cc *catalogCache) of(to Target, c *pgsession.Client) *sharedCatalog {
	cc.mu.Lock()
	defer cc.mu.Unlock()
	key := [3]string{to.cluster, cmp.Or(c.Parameter("database"), c.Parameter("user"))}
	if to.reads { // it may lack a routine that other servers have
		key[2] = string(to.Node)
	}
	if cc.databases[key] == nil {
		if cc.databases == nil || len(cc.databases) == maxCatalogs { // sessions keep theirs
			cc.databases = map[[3]string]*sharedCatalog{}
		}
		cc.databases[key] = &sharedCatalog{}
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
	visiting sync.Mutex // held while a session logs in only to read it
	resuming sync.Mutex // held while it is read on a new server

	mu      sync.Mutex
	catalog *pgsession.Catalog
	readAt  time.Time // when its reading began
	askedAt time.Time // when the latest refresh began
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

func (sc *sharedCatalog) store(c *pgsession.Catalog, readAt time.Time) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if readAt.After(sc.readAt) {
		sc.catalog, sc.readAt = c, readAt
	}
}

// readSince is since, but reads the catalog on an unused server if it has to.
func (sc *sharedCatalog) readSince(t time.Time, b *pgsession.Server) (*pgsession.Catalog, error) {
	sc.resuming.Lock()
	defer sc.resuming.Unlock()
	if c := sc.since(t); c != nil {
		return c, nil
	}
	began := time.Now()
	c, err := pgsession.ReadCatalog(b, sc.since(time.Time{}))
	if err != nil {
		return nil, fmt.Errorf("read the functions of its database: %w", err)
	}
	sc.store(c, began)
	return c, nil
}

// routineWatch keeps a session informed of its database's routines. If they may have changed it, it has the session inspected
// once that is idle, so that it survives a crash. The session's lock guards it.
type routineWatch struct {
	cs       *clientSession
	shared   *sharedCatalog
	oldest   time.Time // an earlier catalog may have routines that the session cannot have run
	activeAt time.Time // when the client last had work on a server
	failedAt time.Time // when this session could not read the catalog
	timer    *time.Timer
	armed    bool
	hasTurn  bool // the timer is set to its turn for an inspection
	due      bool // the catalog is older than the last statement

	visits atomic.Bool // the session logs in only for the catalog, which decides an outcome even if the client has left
}

// start is called after the login.
func (w *routineWatch) start(cs *clientSession, to Target) {
	*w = routineWatch{cs: cs, shared: cs.g.catalogs.of(to, cs.client), oldest: time.Now().Add(-catalogInterval)}
	w.update()
}

// update gives the session the latest catalog.
func (w *routineWatch) update() { w.cs.state.UseCatalog(w.shared.since(w.oldest)) }

func (w *routineWatch) delay() time.Duration {
	return max(time.Duration(w.cs.g.inspectionDelay.Load()), minPollInterval)
}

// active records that a statement was answered, or lost with its server.
func (w *routineWatch) active(now time.Time) {
	if w.activeAt = now; w.armed {
		return
	}
	if w.armed = true; w.timer == nil {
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
	if w.armed = cs.attached(); !w.armed {
		return
	}
	stale := cs.state.NeedsCatalog() && w.shared.since(w.activeAt) == nil && w.failedAt.Before(w.activeAt)
	w.update()
	cs.publishPin()
	next, hadTurn := w.delay(), w.hasTurn
	switch w.hasTurn = false; {
	case !cs.state.MayHideState() || cs.state.InTransaction() || time.Since(w.activeAt) < w.delay()/2:
	case hadTurn:
		cs.inspect(false)
	default:
		next, w.hasTurn = cs.g.catalogs.nextTurn(), true
	}
	if w.due = stale; !cs.state.InTransaction() && !w.hasTurn {
		w.idle()
	}
	if w.armed = stale || cs.state.MayHideState(); w.armed {
		w.timer.Reset(next)
	}
}

// idle is called between transactions, where a timer would never find a busy session.
func (w *routineWatch) idle() {
	if w.due && !w.cs.state.Busy() {
		w.due = false
		w.refresh(time.Now().Add(-catalogInterval))
	}
}

// refresh reads the catalog on the session's connection if that is idle, unless some session has begun to after t.
func (w *routineWatch) refresh(t time.Time) {
	cs, sc, began := w.cs, w.shared, time.Now()
	if !cs.attached() || !cs.state.NeedsCatalog() || began.Sub(w.failedAt) < catalogRetryDelay {
		return
	}
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if sc.askedAt.After(t) {
		return
	}
	b := cs.state.RefreshCatalog(sc.catalog, func(c *pgsession.Catalog, err error) {
		if err != nil {
			w.failedAt = began
			cs.g.opt.Log.Warn("could not read the functions of a database: if that lasts, a failover ends its sessions",
				"user", cs.client.Parameter("user"), "database", cs.client.Parameter("database"), "err", err)
			return
		}
		sc.store(c, began)
		w.update()
	})
	if b != nil {
		sc.askedAt = began
		_, _ = cs.server.Write(b) // as in inspect
	}
}

// checkResume fails if routines may have left state in the session that a new server would lack. The caller does not hold the
// session's lock.
func (w *routineWatch) checkResume(b *backend) error {
	w.cs.mu.Lock()
	if w.shared = w.cs.g.catalogs.of(b.to, w.cs.client); b.to.reads {
		w.activeAt = time.Now() // the standby has only just been seen to have all that the session has used
	}
	needed, activeAt := w.cs.state.NeedsCatalog(), w.activeAt
	w.cs.mu.Unlock()
	if !needed {
		return nil
	}
	c, err := w.shared.readSince(activeAt, b.Server)
	if err != nil {
		return err
	}
	w.cs.mu.Lock()
	defer w.cs.mu.Unlock()
	return w.cs.state.CheckRoutines(c)
}

// current returns a catalog that was read after the last statement of a session that has no server. The caller does not
// hold the session's lock.
func (w *routineWatch) current(ctx context.Context) (*pgsession.Catalog, error) {
	cs, limit := w.cs, time.Now().Add(2*w.cs.g.opt.Wait) // there was a primary a moment ago, so this is a second failover
	cs.mu.Lock()
	shared, activeAt := w.shared, w.activeAt
	cs.mu.Unlock()
	shared.visiting.Lock()
	defer shared.visiting.Unlock()
	w.visits.Store(true)
	defer w.visits.Store(false)
	for {
		switch c := shared.since(activeAt); {
		case c != nil:
			return c, nil
		case !cs.client.CanReauthenticate():
			return nil, errors.New("it used " + pgsession.PinLogin)
		case time.Now().After(limit):
			return nil, errNoPrimary
		}
		b, err := cs.loginAgain(ctx)
		if errors.Is(err, rejectReason(reasonNoPrimary)) && ctx.Err() == nil {
			continue
		}
		if err != nil {
			return nil, err
		}
		done := closeAfter(b.proxyConn, reauthTimeout)
		_, err = shared.readSince(activeAt, b.Server)
		done()
		_, _ = b.Write(terminate)
		cs.g.unregister(b.proxyConn)
		b.closeServer()
		if _, refused := errors.AsType[*pgsession.RefusedError](err); refused { // after other errors, this server is lost too
			return nil, err
		}
	}
}
