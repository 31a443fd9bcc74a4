// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/pgctl/home"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/proc"
	"github.com/pgquorum/pgquorum/pgctl/upstream"
)

// ErrNotRunning is returned by methods that need a running Postgres.
var ErrNotRunning = errors.New("postgres is not running")

// connectTimeout bounds a connection over the unix socket when ctx has no earlier end.
const connectTimeout = 5 * time.Second

// Our sessions are in database postgres while they can be there, else in template1, else in a database of the users: see home.go.
const (
	mainDB     = home.Main
	templateDB = home.Template
)

// ErrTemplateBusy means that our sessions cannot be in database postgres, and that logins to the other database wait, mostly
// because a CREATE DATABASE is copying template1. Postgres itself answers.
var ErrTemplateBusy = errors.New("every database that our sessions can use is locked")

// ErrFull means that Postgres has refused our session too, because all connections are taken. That is an answer.
var ErrFull = errors.New("all connections to postgres are taken")

// session is a connection of the local role. It is used by one goroutine at a time.
type session struct {
	turn    chan struct{} // holds one element while somebody uses conn
	conn    *pgconn.PgConn
	ended   atomic.Bool            // nothing more can be asked in it
	warning atomic.Pointer[string] // the first WARNING that Postgres sent
	users   int                    // how many use this kept session now; guarded by Postgres.mu
}

// pid is the process id of its backend.
func (s *session) pid() string { return strconv.FormatUint(uint64(s.conn.PID()), 10) }

// errClosed means that a session had ended before a statement was sent.
var errClosed = errors.New("the session has ended")

// row is one row of text values; NULL is empty.
type row []string

func lsn(s string) cluster.LSN {
	l, err := cluster.ParseLSN(s)
	if err != nil {
		return 0 // NULL
	}
	return l
}

func number(s string) uint64 {
	n, err := strconv.ParseUint(s, 10, 63)
	if err != nil {
		return 0
	}
	return n
}

func timeline(s string) cluster.Timeline { return cluster.Timeline(number(s)) }

// ours are the settings that each of our sessions has from its first moment on. The owner of a database may set
// others for all sessions in it; with a search path of his own, our statements would call his functions as superuser.
// These settings also keep a user's configuration from breaking or slowing our statements, and our statements from
// filling the log.
func (p *Postgres) ours() map[string]string {
	out := map[string]string{
		"search_path": conf.SearchPath, "role": "none", "local_preload_libraries": "", "session_preload_libraries": "",
		"synchronous_commit": "local", "default_transaction_read_only": "off", "default_transaction_deferrable": "off",
		"default_transaction_isolation": "read committed", "row_security": "on", "exit_on_error": "off",
		"statement_timeout": "0", "lock_timeout": "0", "idle_in_transaction_session_timeout": "0",
		"idle_session_timeout": "0", "client_min_messages": "error", "log_statement": "none",
		"log_min_duration_statement": "-1", "log_min_error_statement": "panic", "jit": "off", "geqo": "off",
		"max_parallel_workers_per_gather": "0", // a worker begins with what the owner of the database has set
		"client_encoding":                 "SQL_ASCII", "standard_conforming_strings": "on", "DateStyle": "ISO", "TimeZone": "UTC",
	}
	if p.major() >= 17 {
		out["event_triggers"], out["transaction_timeout"] = "off", "0" // a user's login trigger may hang
	}
	return out
}

// connect opens a session. Every session of ours is opened here. name tells our sessions apart in pg_stat_activity;
// other holds settings that this session needs to be different from ours.
func (p *Postgres) connect(ctx context.Context, name string, other map[string]string) (*session, error) {
	params := p.params(name, other)
	for {
		if s, err := p.connectHome(ctx, params); !errors.Is(err, errMoved) {
			return s, err
		}
	}
}

// connectHome logs in to the first database that lets us in.
func (p *Postgres) connectHome(ctx context.Context, params map[string]string) (*session, error) {
	choices, moved := p.homes.choices()
	var failed error
	for _, db := range choices {
		waits := errors.Is(failed, errLoginsWait)
		if waits && db != templateDB { // the lock may be on all databases, and logins that wait use up connections
			continue
		}
		s, err := p.login(ctx, db, params, moved)
		switch {
		case databaseGone(err), errors.Is(err, errLoginsWait) && db == mainDB:
			p.homes.passOver(db, err)
		case errors.Is(err, errLoginsWait):
		case errors.Is(err, context.DeadlineExceeded) && db == mainDB && exists(p.dataFile("standby.signal")):
			p.homes.passOver(db, err) // replay may hold the lock of a catalog there, for a transaction whose end is in WAL that is yet to come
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

func (p *Postgres) params(name string, other map[string]string) map[string]string {
	params := p.ours()
	maps.Copy(params, other)
	params["application_name"] = "pgquorum_" + name
	return params
}

// connectTo opens a session in a certain database.
func (p *Postgres) connectTo(ctx context.Context, db, name string) (*session, error) {
	return p.login(ctx, db, p.params(name, nil), nil)
}

// The SQLSTATEs for "there is no such database", "this database accepts no connections" and "all connections are taken".
const (
	codeNoDatabase = "3D000"
	codeNotNow     = "55000"
	codeFull       = "53300"
	codeConflict   = "40001" // a conflict with recovery, on a standby
	codeDropped    = "57P04" // replay has dropped or moved the session's database
	codeTerminated = "57P01"
)

// givenUpMax is how many logins to one database may still wait in Postgres after we have given them up.
const givenUpMax = 3

// errLoginsWait means that no further login is tried, because so many wait already.
var errLoginsWait = errors.New("connect to postgres: our logins to this database wait, perhaps for a lock")

// errMoved means that a login was given up because our sessions go to another database now.
var errMoved = errors.New("connect to postgres: our sessions have moved")

// login opens a session. A locked catalog makes it wait, and Postgres does not notice when a waiting client goes away. So a login that we give
// up stays open and is counted; otherwise ours would use up all connections. In template1 every CREATE DATABASE makes logins wait: one goes at a time.
func (p *Postgres) login(ctx context.Context, db string, params map[string]string, moved <-chan struct{}) (*session, error) {
	p.mu.Lock()
	s := p.server
	p.mu.Unlock()
	next := func() {}
	switch {
	case s == nil:
		return nil, ErrNotRunning
	case db == templateDB:
		select {
		case p.connecting <- struct{}{}:
			next = func() { <-p.connecting }
		case <-moved:
			return nil, errMoved
		case <-ctx.Done():
			return nil, fmt.Errorf("connect to postgres: %w", ctx.Err())
		}
	case s.countGivenUp(db, 0) >= givenUpMax:
		return nil, errLoginsWait
	default:
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, connectTimeout)
		defer cancel()
	}
	var made *session
	opened := make(chan error, 1)
	go func() {
		defer next()
		var err error
		made, err = p.open(context.WithoutCancel(ctx), s, db, params)
		opened <- err
	}()
	err := errMoved
	select {
	case err := <-opened:
		return made, err
	case <-moved:
	case <-ctx.Done():
		err = fmt.Errorf("connect to postgres: %w", ctx.Err())
	}
	s.countGivenUp(db, 1)
	go func() {
		defer s.countGivenUp(db, -1)
		if <-opened == nil {
			made.close()
		}
	}()
	return nil, err
}

func (p *Postgres) open(ctx context.Context, s *server, db string, params map[string]string) (*session, error) {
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
	cfg.Database = db
	cfg.Password = string(p.creds().Local)
	cfg.ConnectTimeout = 0 // see login
	if db == templateDB {
		cfg.ConnectTimeout = time.Hour // every later one waits for it
	}
	cfg.RuntimeParams = params
	out := &session{turn: make(chan struct{}, 1)}
	cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		if n.SeverityUnlocalized == "WARNING" {
			out.warning.CompareAndSwap(nil, &n.Message)
		}
	}
	if out.conn, err = pgconn.ConnectConfig(ctx, cfg); err != nil {
		return nil, fmt.Errorf("connect to postgres: %w", err)
	}
	out.warning.Store(nil) // of the login, for example about a collation: it says nothing about our statements
	return out, nil
}

// query runs one or more statements and returns the rows of each.
func (s *session) query(ctx context.Context, sql string) ([][]row, error) {
	select {
	case s.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for another statement of ours: %w", ctx.Err())
	}
	defer func() { <-s.turn }()
	if s.ended.Load() || proc.HungUp(s.conn.Conn()) { // somebody may have ended all idle sessions, weeks ago
		s.ended.Store(true)
		return nil, errClosed
	}
	results, err := s.conn.Exec(ctx, sql).ReadAll()
	if err != nil {
		s.ended.CompareAndSwap(false, s.conn.IsClosed()) // a statement that was cut short ends its session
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

// close ends the session without waiting. If a statement is running, only the socket is closed and that statement
// returns an error, because a pgx connection must not be used by two goroutines at once.
func (s *session) close() {
	select {
	case s.turn <- struct{}{}:
	default:
		_ = s.conn.Conn().Close()
		return
	}
	defer func() { <-s.turn }()
	s.ended.Store(true)
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_ = s.conn.Close(ctx)
}

// keptAs says which of the kept sessions is meant. They are opened early and kept, so that we can still ask
// Postgres when it accepts no more connections, and so that a fence or a promotion does not have to connect first.
// There are three, so that urgent queries, monitoring and lookups of passwords never wait for each other.
type keptAs int

const (
	forLooking keptAs = iota
	forActing
	forLogins // of clients at gateways: they may have to wait for a lock, and Postgres must not look mute then
	keptCount
)

func (as keptAs) name() string { return [...]string{"observer", "agent", "logins"}[as] }

// settings are those in which this session differs from ours.
func (as keptAs) settings() map[string]string {
	if as == forActing {
		return nil
	}
	return map[string]string{"lock_timeout": "500"} // nobody's lock may hold these up for long
}

// keep returns a kept session, and opens it again if it was lost. The caller returns it with leave.
func (p *Postgres) keep(ctx context.Context, as keptAs) (*session, error) {
	p.mu.Lock()
	s := p.kept[as]
	if s != nil && !s.ended.Load() {
		s.users++
		p.mu.Unlock()
		return s, nil
	}
	p.mu.Unlock()
	made, err := p.connect(ctx, as.name(), as.settings())
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	if first := p.kept[as]; first != nil && first != s { // another goroutine has opened one meanwhile
		first.users++
		p.mu.Unlock()
		made.close()
		return first, nil
	}
	made.users++
	p.kept[as] = made
	p.mu.Unlock()
	if s != nil {
		s.close()
	}
	return made, nil
}

// databaseGone reports whether a login failed because its database was dropped or closed.
func databaseGone(err error) bool {
	code := sqlState(err)
	return code == codeNoDatabase || code == codeNotNow
}

// OutOfMemory reports whether Postgres has refused for lack of memory. Mostly that is the table of locks, which any session can fill.
func OutOfMemory(err error) bool { return sqlState(err) == "53200" }

// renew replaces the kept sessions after they have lost their rights. A dump of pg_dumpall --clean does that: it drops our role and makes it
// again. They are ended only once a new session is a superuser's. Without any session, this Postgres would seem to answer nothing.
func (p *Postgres) renew(ctx context.Context) {
	if now := time.Now().Unix(); p.renewed.Swap(now) == now {
		return
	}
	s, err := p.connect(ctx, "check", nil)
	if err == nil {
		defer s.close()
	} else if sqlState(err) == "" { // Postgres has not answered: the next look tries again
		return
	}
	if err != nil || s.conn.ParameterStatus("is_superuser") != "on" {
		p.opt.Log.Error("role pgquorum_local is gone or no superuser, so no node could take over: on the primary, type ALTER ROLE (or CREATE ROLE) pgquorum_local LOGIN SUPERUSER")
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, k := range p.kept {
		if k != nil {
			k.ended.Store(true)
		}
	}
}

// leave returns a kept session. The last user of one that was replaced meanwhile closes it.
func (p *Postgres) leave(as keptAs, s *session) {
	p.mu.Lock()
	s.users--
	over := s.users == 0 && p.kept[as] != s
	p.mu.Unlock()
	if over {
		s.close()
	}
}

// ask runs statements in a kept session.
func (p *Postgres) ask(ctx context.Context, as keptAs, sql string) ([][]row, error) {
	for {
		s, err := p.keep(ctx, as)
		if err != nil {
			return nil, err
		}
		before := p.evictions.Load()
		out, err := s.query(ctx, sql)
		p.leave(as, s)
		if !errors.Is(err, errClosed) && sqlState(err) != codeConflict && !p.evicted(err, before) {
			return out, err
		}
	}
}

// asker lets packages below pgctl run statements in the kept session for urgent queries.
func (p *Postgres) asker() upstream.Ask {
	return func(ctx context.Context, sql string) ([][]string, error) {
		out, err := p.ask(ctx, forActing, sql)
		return last(out), err
	}
}

// last returns the rows of the last statement.
func last(out [][]row) (rows [][]string) {
	if len(out) > 0 {
		for _, r := range out[len(out)-1] {
			rows = append(rows, r)
		}
	}
	return rows
}

// run runs statements in a session of their own and returns the rows of the last one. If superusers have taken all connections, it uses a
// kept session. If the session has to leave its database, the statements run again in another one.
func (p *Postgres) run(ctx context.Context, name, sql string) ([]row, error) {
	for {
		before := p.evictions.Load()
		if rows, err := p.runOnce(ctx, name, sql); !p.evicted(err, before) {
			return rows, err
		}
	}
}

func (p *Postgres) runOnce(ctx context.Context, name, sql string) ([]row, error) {
	var out [][]row
	s, err := p.connect(ctx, name, nil)
	switch {
	case err == nil:
		defer s.close()
		out, err = s.query(ctx, sql)
	case sqlState(err) == codeFull:
		out, err = p.ask(ctx, forActing, sql)
	}
	if err != nil || len(out) == 0 {
		return nil, err
	}
	return out[len(out)-1], nil
}

// askIn runs a statement in a database, in a session of its own.
func (p *Postgres) askIn(ctx context.Context, db, sql string) ([][]string, error) {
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
	if e := (*pgconn.PgError)(nil); errors.As(err, &e) && e.Detail != "" {
		err = fmt.Errorf("%w: %s", err, e.Detail) // for example which values are duplicates
	}
	return last(out), err
}

// sqlState is the SQLSTATE of an error that Postgres sent; empty otherwise.
func sqlState(err error) string {
	var e *pgconn.PgError
	if errors.As(err, &e) {
		return e.Code
	}
	return ""
}

// poll calls f once per step until f reports done or an error, or ctx ends.
func poll(ctx context.Context, step time.Duration, f func() (done bool, err error)) error {
	tick := time.NewTicker(step)
	defer tick.Stop()
	for {
		done, err := f()
		if err != nil || done {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		}
	}
}

func closeKept(kept [keptCount]*session) {
	for _, k := range kept {
		if k != nil {
			k.close()
		}
	}
}
