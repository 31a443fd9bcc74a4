// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// Keeps a "catalog" up to date: the gateway's summary of what the functions of one database may do to a session.
// Reading it takes a login and a large query. So a check first asks the node for a "stamp", a short value that changes
// whenever the catalog may have. If that is the same as before, the known catalog counts as read again.

const (
	// catalogInterval is how often the routines of a database are checked for changes while its sessions work.
	catalogInterval = 5 * time.Second
	// catalogPace is the least multiple of a check's duration that passes before the next one.
	catalogPace = 25
	// catalogRetryDelay spares the server's log if a role may not read the catalog. It is also the longest interval.
	catalogRetryDelay = time.Minute
	catalogTimeout    = time.Minute
)

// catalogRefresher decides when the catalog of a database is checked, one check at a time.
type catalogRefresher struct {
	mu       sync.Mutex
	done     chan struct{} // closed at the end of the running check; nil: none runs
	beganAt  time.Time
	interval time.Duration             // if it is above catalogInterval
	failures map[string]catalogFailure // by role, since the last success

	changing  int       // open transactions that may outdate the catalog
	changedAt time.Time // when the last one ended

	// Only the running check uses these.
	stamp   string // of the node, from before stamped was read; empty: none
	stamped *pgsession.Catalog
}

type catalogFailure struct {
	cause view.LimitCause
	at    time.Time
}

// dueBefore returns the time before which a check is out of date.
func (r *catalogRefresher) dueBefore() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Now().Add(-max(r.interval, catalogInterval))
}

// overdueBefore returns the time before which a check should long have been followed by another.
func (r *catalogRefresher) overdueBefore() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Now().Add(-2 * max(r.interval, catalogInterval))
}

// currentSince returns the time after which a current catalog was read. None is current unless the schema has settled.
func (r *catalogRefresher) currentSince() (t time.Time, settled bool) {
	t = r.overdueBefore()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.changedAt.After(t) {
		t = r.changedAt
	}
	return t, r.changing == 0
}

// dueOrChangedBefore is dueBefore, but a change of the schema outdates a check as soon as catalogPace allows another.
func (r *catalogRefresher) dueOrChangedBefore() time.Time {
	due := r.dueBefore()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.changing == 0 && r.changedAt.After(due) && time.Since(r.beganAt) >= r.interval {
		return r.changedAt
	}
	return due
}

// beginChange and endChange bracket a transaction that may change the schema.
func (r *catalogRefresher) beginChange() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.changing++
}

func (r *catalogRefresher) endChange() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.changing, r.changedAt = r.changing-1, time.Now()
}

// awaitable returns the end of the running check, and how much is left of a limit for it. Nothing is left if its result will
// not be current, or if the last check has exceeded the limit.
func (r *catalogRefresher) awaitable(limit time.Duration) (done <-chan struct{}, left time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	outdated, slow := r.changing > 0 || r.changedAt.After(r.beganAt), r.interval > catalogPace*limit
	if r.done == nil || outdated || slow {
		return nil, 0
	}
	return r.done, limit - time.Since(r.beganAt)
}

// claim reports whether a role's session is to begin a check, because none has begun after t.
func (r *catalogRefresher) claim(user string, t time.Time) (begin, running bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if begin = r.done == nil && !r.beganAt.After(t) && time.Since(r.failures[user].at) >= catalogRetryDelay; begin {
		r.done, r.beganAt = make(chan struct{}), time.Now()
	}
	return begin, r.done != nil
}

// finish ends a check. Only a refusal that will last delays the role's next one.
func (r *catalogRefresher) finish(user string, stampTook time.Duration, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	close(r.done)
	r.done, r.interval = nil, min(catalogPace*stampTook, catalogRetryDelay)
	if err == nil {
		r.failures = nil
	} else if cause := lastingCause(err); cause != "" {
		if r.failures == nil {
			r.failures = map[string]catalogFailure{}
		}
		r.failures[user] = catalogFailure{cause, time.Now()}
	}
}

// lastingCause returns "" for an error that comes of a lock, a timeout or a lost server.
func lastingCause(err error) view.LimitCause {
	if errors.Is(err, pgsession.ErrCatalogHidden) {
		return view.LimitCatalogHidden
	}
	if refused, ok := errors.AsType[*pgsession.RefusedError](err); ok {
		switch refused.Code() {
		case "53300", "28P01", codeInvalidAuthorization, "42501", "55000": // no slot, no such login, or a closed database
			return view.LimitLoginRefused
		}
	}
	return ""
}

func (r *catalogRefresher) failureOf(user string) view.LimitCause {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failures[user].cause
}

// catalogRefresh is one check, in the background (PROTOCOL 16.25). The node says whether anything has changed. Only then does the
// gateway log in, because that takes one of the role's connections and fires login triggers.
type catalogRefresh struct {
	cs     *clientSession // lends its login
	shared *sharedCatalog
	at     Target
	user   string
}

func (c catalogRefresh) run(ctx context.Context) {
	defer c.cs.recoverPanic()
	r, began := &c.shared.refresher, time.Now()
	stamp := c.askStamp(ctx)
	took := time.Since(began)
	var err error
	defer func() { r.finish(c.user, took, err) }()
	if stamp == "" || stamp != r.stamp {
		defer c.cs.g.queuesAt(c.at).catalogChecks.await(began, databaseOf(c.cs.client)).end()
		r.stamp, began = "", time.Now() // after a failure, no stamp may match
		if r.stamped, err = c.read(ctx); err != nil {
			if c.cs.g.withTable(func(t *routingTable) bool { return t.stillServes(c.at) }) {
				c.cs.g.opt.Log.Warn("could not read the functions of a database: if that lasts, a failover may end its sessions",
					"user", c.user, "database", databaseOf(c.cs.client), "err", err)
			} else {
				err = errNoPrimary // a node that stops serving refuses every login
			}
			return
		}
		r.stamp = stamp
	}
	c.cs.mu.Lock()
	defer c.cs.mu.Unlock()
	c.shared.store(r.stamped, began)
	if c.cs.attached() { // other sessions take it at their next check
		c.cs.routines.update()
	}
}

// catalogQuestion names a database in bytes, because JSON would alter all but UTF-8.
type catalogQuestion struct {
	Database []byte `json:"dbname"`
}

// askStamp returns "" if the node fails.
func (c catalogRefresh) askStamp(ctx context.Context) string {
	g := c.cs.g
	g.catalogs.asking.Lock()
	defer g.catalogs.asking.Unlock()
	g.mu.Lock()
	l := g.links[c.at.Link]
	g.mu.Unlock()
	return g.lookupOn(ctx, l, LoginLookup{Catalog: &catalogQuestion{[]byte(databaseOf(c.cs.client))}}, reauthTimeout+lookupTimeout).Stamp
}

func (c catalogRefresh) read(ctx context.Context) (*pgsession.Catalog, error) {
	ctx, cancel := context.WithTimeout(ctx, catalogTimeout+reauthTimeout)
	defer cancel()
	go c.cancelWithServer(ctx, cancel)
	conn := &proxyConn{client: c.cs.raw}
	if err := conn.dial(ctx, Dial{To: c.at}); err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.server.Close() })
	if err := c.cs.g.hbaCheckOf(conn).admit(ctx, c.cs.client); err != nil {
		return nil, err
	}
	return c.cs.client.ReadCatalogAside(ctx, streamOf(conn.server), c.shared.since(time.Time{}), catalogTimeout)
}

// cancelWithServer keeps a frozen server from holding up the checks on its successor.
func (c catalogRefresh) cancelWithServer(ctx context.Context, cancel context.CancelFunc) {
	defer cancel()
	for ctx.Err() == nil && c.cs.g.withTable(func(t *routingTable) bool { return t.Serves(c.at, true) }) {
		poll.Sleep(ctx, heartbeatInterval)
	}
}

// lookupCatalogStamp is the node's part. It runs one query at a time, so that gateways take at most one CPU and one connection.
func (h *NodeServer) lookupCatalogStamp(ctx context.Context, database []byte) (string, error) {
	if h.Query == nil || len(database) > pgsession.NameMax || bytes.IndexByte(database, 0) >= 0 {
		return "", errors.New("this node has no stamp for that database")
	}
	h.catalogMu.Lock()
	defer h.catalogMu.Unlock()
	if err := ctx.Err(); err != nil {
		return "", err
	}
	return h.Query(ctx, string(database), pgsession.CatalogStampSQL())
}
