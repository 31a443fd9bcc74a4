// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/server/logfilter"
	"github.com/pgquorum/pgquorum/pgctl/server/pgconfig"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// This file opens and uses pgquorum's own sessions, which log in over the Unix socket as the local role, a superuser.
// Monitoring and failover depend on them, so they have to work whatever users do:
//
//   - A database owner can set defaults for every session, so ours override them in the startup packet.
//   - Any database can be dropped, closed or locked, so a login tries several, and starts over (errMoved) when another
//     has become the best. A session is evicted if it is terminated because its database is about to go.
//   - A login that a lock blocks cannot be cancelled, so such logins are counted and limited.
//
// A few sessions stay open in a pool (sessionpool.go). The others are opened for one task.

// ErrNotRunning is returned by methods that need a running Postgres.
var ErrNotRunning = pgconfig.ErrNotRunning

// ErrTemplateBusy means that our sessions cannot use database postgres and that logins to the alternative are blocked,
// usually because CREATE DATABASE is copying template1. Postgres itself responds.
var ErrTemplateBusy = errors.New("every database that our sessions can use is locked")

// ErrFull means that even our session was refused because all connection slots are taken. Postgres itself responds.
var ErrFull = errors.New("all connections to postgres are taken")

// errClosed means that a session had ended before a statement was sent.
var errClosed = errors.New("the session is closed")

// errLoginsBlocked means that no further login is tried, because too many are blocked already.
var errLoginsBlocked = errors.New("connect to postgres: our logins to this database are blocked, perhaps by a lock")

// errMoved means that a login was abandoned because our sessions now use another database.
var errMoved = errors.New("connect to postgres: our sessions have moved")

// SQLSTATEs.
const (
	codeNoDatabase         = "3D000"
	codeNoConnections      = "55000"
	codeTooManyConnections = "53300"
	codeLockNotAvailable   = "55P03"
	codeConflict           = "40001" // a conflict with recovery, on a standby
	codeDropped            = "57P04" // replay has dropped or moved the session's database
	codeTerminated         = "57P01"
	codeInvalidPassword    = "28P01"
)

// sqlState is the SQLSTATE of an error that Postgres sent, or "".
func sqlState(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	return ""
}

// databaseGone reports whether a login failed because its database was dropped or allows no connections.
func databaseGone(err error) bool {
	code := sqlState(err)
	return code == codeNoDatabase || code == codeNoConnections
}

// IsOutOfMemory reports whether err is out_of_memory. Usually that means the lock table, which any session can fill.
func IsOutOfMemory(err error) bool { return sqlState(err) == "53200" }

// connectTimeout bounds a connection attempt over the Unix socket, unless ctx expires earlier.
const connectTimeout = 5 * time.Second

// doubt is what timeouts grow by on a starved machine, where slowness is no sign of a failure (PROTOCOL 5.10).
func (p *Postgres) doubt() time.Duration {
	if p.opt.Doubt == nil {
		return 0
	}
	return p.opt.Doubt()
}

// loginTimeout is connectTimeout, adapted to the machine.
func (p *Postgres) loginTimeout() time.Duration { return connectTimeout + 4*p.doubt() }

// session is a connection of the local role. It is used by one goroutine at a time.
type session struct {
	busy    chan struct{} // semaphore: held while conn is in use
	conn    *pgconn.PgConn
	ended   atomic.Bool            // the connection is unusable
	warning atomic.Pointer[string] // the first WARNING that Postgres sent
	users   int                    // reference count of a pooled session; guarded by sessionPool.mu
	grace   func() time.Duration   // see outliveDeadline; nil: none

	ownXIDs    *ownXIDs          // of its server
	abandoning *logfilter.Window // tells the log filter that we have given up a statement or a login

	// Guarded by busy.
	prepared        map[string]string // the names of prepared statements, by their text
	prepareAttempts int
}

// execInTx runs statements, if there are any, in one transaction. An error leaves none open.
func (s *session) execInTx(ctx context.Context, sql []string) (changed bool, err error) {
	if len(sql) == 0 {
		return false, nil
	}
	// Whoever may change these objects can also lock them. This session also monitors Postgres, so it must not block.
	_, err = s.query(ctx, "SET LOCAL lock_timeout = '200ms'; "+strings.Join(sql, "; "))
	return err == nil, err
}

// pid is the PID of the backend.
func (s *session) pid() string { return strconv.FormatUint(uint64(s.conn.PID()), 10) }

// query runs one or more statements and returns the rows of each.
func (s *session) query(ctx context.Context, sql string) ([][]row, error) {
	if err := s.lock(ctx); err != nil {
		return nil, err
	}
	defer s.unlock()
	return s.rows(s.conn.Exec(ctx, sql).ReadAll())
}

// lock waits until the caller has the connection to itself, and checks that it is still open.
func (s *session) lock(ctx context.Context) error {
	select {
	case s.busy <- struct{}{}:
	case <-ctx.Done():
		return fmt.Errorf("wait for another statement of ours: %w", ctx.Err())
	}
	if s.ended.Load() || proc.PeerClosed(s.conn.Conn()) { // idle sessions may have been terminated long ago
		s.ended.Store(true)
		s.unlock()
		return errClosed
	}
	return nil
}

func (s *session) unlock() { <-s.busy }

// rows returns the rows of each statement. The caller holds the session's lock.
func (s *session) rows(results []*pgconn.Result, err error) ([][]row, error) {
	if err != nil {
		s.ended.CompareAndSwap(false, s.conn.IsClosed()) // cancelling a statement closes its connection
		noteAbandoned(s.abandoning, err)
		return nil, err
	}
	out := make([][]row, len(results))
	for i, r := range results {
		out[i] = make([]row, len(r.Rows))
		for j, values := range r.Rows {
			line := make(row, len(values))
			for k, v := range values {
				line[k] = string(v)
			}
			out[i][j] = line
		}
	}
	return out, nil
}

// noteAbandoned explains the errors that Postgres logs when we have stopped waiting for it.
func noteAbandoned(w *logfilter.Window, err error) {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) || pgconn.Timeout(err) {
		w.Open()()
	}
}

// close ends the session without waiting. If a statement is running, only the socket is closed and that statement
// returns an error, because a pgx connection must not be used by two goroutines at once.
func (s *session) close() {
	select {
	case s.busy <- struct{}{}:
	default:
		defer s.abandoning.Open()()
		_ = s.conn.Conn().Close()
		return
	}
	defer s.unlock()
	s.ended.Store(true)
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_ = s.conn.Close(ctx)
}

// sessionSettings are sent in the startup packet of each of our sessions. A database owner can set defaults for all
// sessions in that database; with the owner's search_path, our statements would call the owner's functions as
// superuser. They also keep the user's configuration from breaking or slowing our statements, and our statements from
// filling the log.
func (p *Postgres) sessionSettings() map[string]string {
	out := map[string]string{
		"search_path": conf.SearchPath, "role": "none", "local_preload_libraries": "", "session_preload_libraries": "",
		"synchronous_commit": "local", "default_transaction_read_only": "off", "default_transaction_deferrable": "off",
		"default_transaction_isolation": "read committed", "row_security": "on", "exit_on_error": "off",
		"statement_timeout": "0", "lock_timeout": "0", "idle_in_transaction_session_timeout": "0",
		"client_min_messages": "error", "log_statement": "none",
		"log_min_duration_statement": "-1", "log_min_error_statement": "panic", "jit": "off", "geqo": "off",
		"max_parallel_workers_per_gather": "0", // a worker starts with the database owner's defaults
		"client_encoding":                 "SQL_ASCII", "standard_conforming_strings": "on", "DateStyle": "ISO", "TimeZone": "UTC",
	}
	major := p.major()
	if pgmajors.IdleSessionTimeout.In(major) {
		out["idle_session_timeout"] = "0"
	}
	if pgmajors.TransactionTimeout.In(major) {
		out["transaction_timeout"] = "0"
	}
	if pgmajors.LoginTriggers.In(major) {
		out["event_triggers"] = "off" // a user's login trigger may hang
	}
	return out
}

const applicationPrefix = "pgquorum_"

func (p *Postgres) startupParams(name string, other map[string]string) map[string]string {
	params := p.sessionSettings()
	maps.Copy(params, other)
	params["application_name"] = applicationPrefix + name
	return params
}

// connect opens a session in the best available database. name goes into application_name; other overrides
// sessionSettings.
func (p *Postgres) connect(ctx context.Context, name string, other map[string]string) (*session, error) {
	params := p.startupParams(name, other)
	for {
		if s, err := p.connectAnyDatabase(ctx, params); !errors.Is(err, errMoved) {
			return s, err
		}
	}
}

// connectForReplication opens a session that also takes the commands of logical replication, and only simple queries.
func (p *Postgres) connectForReplication(ctx context.Context, name string) (*session, error) {
	return p.connect(ctx, name, map[string]string{"replication": "database"})
}

// connectFunc is Postgres.connect.
type connectFunc func(ctx context.Context, name string, other map[string]string) (*session, error)

// evenIfFull returns a connectFunc that takes a WAL sender if no connection slot is free (PROTOCOL 8.12). Such a session
// cannot use queryPrepared. Standbys need WAL senders too, so this is only for what restores redundancy.
func evenIfFull(connect connectFunc) connectFunc {
	return func(ctx context.Context, name string, other map[string]string) (*session, error) {
		s, err := connect(ctx, name, other)
		if sqlState(err) != codeTooManyConnections {
			return s, err
		}
		params := map[string]string{"replication": "database"}
		maps.Copy(params, other)
		return connect(ctx, name, params)
	}
}

// connectAnyDatabase logs in to the first candidate database that accepts the connection.
func (p *Postgres) connectAnyDatabase(ctx context.Context, params map[string]string) (*session, error) {
	// moved is closed when another database becomes the best.
	choices, moved := p.databases.candidates()
	var failed error
	for _, db := range choices {
		waits := errors.Is(failed, errLoginsBlocked)
		if waits && db != templateDB { // the lock may be on all databases, and blocked logins use up connection slots
			continue
		}
		s, err := p.login(ctx, db, params, moved)
		noteAbandoned(&p.abandoning, err)
		switch {
		case databaseGone(err), errors.Is(err, errLoginsBlocked) && db == mainDB:
			p.databases.demote(db, err) // later logins try it last
		case errors.Is(err, errLoginsBlocked):
		case errors.Is(err, context.DeadlineExceeded) && db == mainDB && fsinfo.HasEntry(p.dataFile("standby.signal")):
			p.databases.demote(db, err) // replay may hold a catalog lock there until more WAL arrives
			return nil, err
		default:
			return s, err
		}
		if !waits {
			failed = err
		}
	}
	return nil, failed
}

// connectTo opens a session in the given database.
func (p *Postgres) connectTo(ctx context.Context, db, name string) (*session, error) {
	return p.login(ctx, db, p.startupParams(name, nil), nil)
}

// maxAbandonedLogins is how many logins to one database may still be blocked in Postgres after we have abandoned them.
const maxAbandonedLogins = 3

// login opens a session. A locked catalog blocks it, and Postgres does not notice when a blocked client disconnects. So
// an abandoned login stays open and is counted; otherwise ours would use up all connection slots. Every CREATE DATABASE
// blocks logins to template1, so those go one at a time.
func (p *Postgres) login(ctx context.Context, db string, params map[string]string, moved <-chan struct{}) (*session, error) {
	s := p.supervisor.current()
	next := func() {}
	switch {
	case s == nil:
		return nil, ErrNotRunning
	case db == templateDB:
		select {
		case p.sessions.templateLogin <- struct{}{}:
			next = func() { <-p.sessions.templateLogin }
		case <-moved:
			return nil, errMoved
		case <-ctx.Done():
			return nil, fmt.Errorf("connect to postgres: %w", ctx.Err())
		}
	case s.countAbandoned(db, 0) >= maxAbandonedLogins:
		return nil, errLoginsBlocked
	default:
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, p.loginTimeout())
		defer cancel()
	}
	var conn *session
	opened := make(chan error, 1)
	go func() {
		defer next()
		var err error
		conn, err = p.dial(context.WithoutCancel(ctx), s, db, params)
		opened <- err
	}()
	err := errMoved
	select {
	case err := <-opened:
		return conn, err
	case <-moved:
	case <-ctx.Done():
		err = fmt.Errorf("connect to postgres: %w", ctx.Err())
	}
	s.countAbandoned(db, 1)
	go func() {
		defer s.countAbandoned(db, -1)
		// A session in template1 would block CREATE DATABASE, and was late because of one.
		if <-opened == nil && (db == templateDB || !p.poolLateLogin(s, params["application_name"], conn)) {
			conn.close()
		}
	}()
	return nil, err
}

func (p *Postgres) dial(ctx context.Context, s *server, db string, params map[string]string) (*session, error) {
	dir, port, err := s.address()
	if err != nil {
		return nil, err
	}
	// pgx would also obey the variables of libpq: main has unset them.
	cfg, err := pgconn.ParseConfig(fmt.Sprintf("host='%s' port=%d user=%s sslmode=disable passfile=/dev/null",
		dir, port, conf.LocalRole))
	if err != nil {
		return nil, fmt.Errorf("connect to postgres: %w", err)
	}
	cfg.Fallbacks, cfg.TLSConfig, cfg.ValidateConnect = nil, nil, nil
	// In the copy of an outside server, which lacks the local role, one of its superusers is borrowed.
	cfg.Database, cfg.User = db, cmp.Or(p.borrowedRole(), conf.LocalRole)
	cfg.ConnectTimeout = 0 // see login
	if db == templateDB {
		cfg.ConnectTimeout = time.Hour // every later one waits for it
	}
	cfg.RuntimeParams = params
	out := &session{ownXIDs: &s.ownXIDs, abandoning: &p.abandoning, busy: make(chan struct{}, 1), grace: p.loginTimeout, prepared: map[string]string{}}
	cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		if n.SeverityUnlocalized == "WARNING" {
			out.warning.CompareAndSwap(nil, &n.Message)
		}
	}
	if out.conn, err = p.connectLocal(ctx, cfg); err != nil {
		return nil, fmt.Errorf("connect to postgres: %w", err)
	}
	out.warning.Store(nil) // a login warning (collation mismatch) is not about our statements
	return out, nil
}

// connectLocal logs in as the local role. Where that takes a password, the data may have one of any generation: it
// changes through WAL, and a node must log in before it can stream.
func (p *Postgres) connectLocal(ctx context.Context, cfg *pgconn.Config) (conn *pgconn.PgConn, err error) {
	c := p.creds()
	// A generation is the set of passwords from one rotation of the cluster's secret.
	if p.opt.InPlace != nil { // the cluster's passwords are none of the superuser's
		c = Credentials{Local: p.localPassword()}
	}
	candidates := []Secret{p.localPassword(), c.Local}
	for _, g := range slices.Backward(c.Generations) {
		candidates = append(candidates, g.Local)
	}
	for i, password := range candidates {
		if slices.Contains(candidates[:i], password) {
			continue
		}
		cfg.Password = string(password)
		if conn, err = pgconn.ConnectConfig(ctx, cfg); sqlState(err) != codeInvalidPassword {
			if err == nil && i > 0 {
				p.keys.local.Store(&password)
			}
			break
		}
	}
	return conn, err
}

// execFresh runs statements in a new session and returns the rows of the last one. If superusers hold all connection
// slots, it uses a pooled session. If the session is evicted from its database, the statements run again in another
// one.
func (p *Postgres) execFresh(ctx context.Context, name, sql string) ([]row, error) {
	for {
		before := p.sessions.evictions.Load()
		if rows, err := p.execFreshOnce(ctx, name, sql); !p.sessions.wasEvicted(err, before) {
			return rows, err
		}
	}
}

func (p *Postgres) execFreshOnce(ctx context.Context, name, sql string) ([]row, error) {
	var out [][]row
	s, err := p.connect(ctx, name, nil)
	switch {
	case err == nil:
		defer s.close()
		out, err = s.query(ctx, sql)
	case sqlState(err) == codeTooManyConnections:
		out, err = p.queryPooled(ctx, forUrgent, sql)
	}
	if err != nil || len(out) == 0 {
		return nil, err
	}
	return out[len(out)-1], nil
}

// queryDatabase runs a statement in a new session in db; "" means any database.
func (p *Postgres) queryDatabase(ctx context.Context, db, sql string) ([][]string, error) {
	var s *session
	var err error
	if db == "" {
		s, err = p.connect(ctx, "versions", nil)
	} else {
		s, err = p.connectTo(ctx, db, "versions")
	}
	if databaseGone(err) { // it was dropped or closed after it was listed
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer s.close()
	out, err := s.query(ctx, sql)
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Detail != "" {
		err = fmt.Errorf("%w: %s", err, e.Detail) // for example which values are duplicates
	}
	return lastResult(out), err
}
