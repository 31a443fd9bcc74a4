// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// responseTimeout is how long a client waits for a response. Then the operation is in doubt, and the client reconnects.
const responseTimeout = 5 * time.Second

// client is one connection at a time.
type client struct {
	cfg    *pgx.ConnConfig
	conn   *pgx.Conn
	warned string        // the last warning
	pause  time.Duration // at most, after it was not let in
}

// sessionDialKey marks the context of a new session. All other dials are refused, because the driver sends a
// CancelRequest when a connection breaks. A commit whose wait for synchronous replication is cancelled becomes visible,
// and may still be lost (PROTOCOL 15.a).
type sessionDialKey struct{}

// newClient creates a client for a connection string. set holds its session settings.
func (o Options) newClient(dsn string, set map[string]string) (*client, error) {
	cfg, err := pgx.ParseConfig(dsn)
	if err != nil {
		return nil, fmt.Errorf("parse the connection string: %w", err)
	}
	if o.Dial != nil {
		cfg.LookupFunc, cfg.DialFunc = o.Lookup, o.Dial
	}
	dial := cfg.DialFunc
	cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if ctx.Value(sessionDialKey{}) == nil {
			return nil, errors.New("no request to cancel is sent")
		}
		return dial(ctx, network, address)
	}
	cfg.ConnectTimeout = 2 * time.Second
	maps.Copy(cfg.RuntimeParams, set)
	c := &client{cfg: cfg, pause: 50 * time.Millisecond}
	if dsn == o.DSN { // back off as pools do, or refused logins take most of the CPU
		c.pause = 500 * time.Millisecond
	}
	cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		if n.SeverityUnlocalized == "WARNING" {
			c.warned = n.Message
		}
	}
	return c, nil
}

// do runs f on the connection, and returns the outcome of what f sent.
func (c *client) do(ctx context.Context, f func(context.Context, *pgx.Conn) error) (ledger.Outcome, error) {
	if c.conn == nil {
		begin, cancel := context.WithTimeout(context.WithValue(ctx, sessionDialKey{}, true), responseTimeout)
		defer cancel()
		conn, err := pgx.ConnectConfig(begin, c.cfg)
		if err != nil {
			time.Sleep(rand.N(c.pause))
			return ledger.Failed, err // nothing was sent
		}
		c.conn = conn
	}
	c.warned = ""
	raw := c.conn.PgConn().Conn()
	late := time.AfterFunc(responseTimeout, func() { _ = raw.Close() })
	err := f(ctx, c.conn)
	late.Stop()
	if err != nil {
		var pg *pgconn.PgError
		if !errors.As(err, &pg) || pg.SeverityUnlocalized != "ERROR" || c.conn.PgConn().TxStatus() != 'I' {
			c.close()
		}
	}
	if errors.Is(err, errNothingSent) || errors.Is(err, pgx.ErrTxCommitRollback) {
		return ledger.Failed, err
	}
	return ledger.ClassifyOutcome(err, c.warned), err
}

// errNothingSent marks what cannot have been committed: the COMMIT was never sent.
var errNothingSent = errors.New("before the commit")

func (c *client) close() {
	if c.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
	defer cancel()
	_ = c.conn.Close(ctx) // broken already, mostly
	c.conn = nil
}

// loop calls do at a steady pace until ctx ends. A call in progress is finished, so that its outcome is known.
func loop(ctx context.Context, pace time.Duration, do func(context.Context)) {
	tick := time.NewTicker(pace)
	defer tick.Stop()
	for ctx.Err() == nil {
		do(context.WithoutCancel(ctx))
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// timelineSQL is the timeline on which a primary writes. On a standby it raises an error.
const timelineSQL = `('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int`

// isElectedTimeline reports whether an election assigned the timeline, as opposed to a manual promotion (PROTOCOL
// 5.5.a).
func isElectedTimeline(timeline int) bool { return timeline%2 == 1 }
