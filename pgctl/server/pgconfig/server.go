// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/pgctl/server/gate"
)

// Server is the Postgres that a Manager configures. Its methods must not call the Manager, which may hold its locks.
type Server interface {
	// State returns the running postmaster, whether its start has succeeded, and whether a stop was requested.
	State() (_ Postmaster, started, stopping bool)
	Unopened() bool // it was elected, and accepts no connections before its promotion
	// Gate returns what keeps clients out or lets them in, by replacing pg_hba.conf, and the PID of the postmaster.
	Gate() (_ *gate.Gate, postmaster int, err error)
	SignalReload() error

	Query(ctx context.Context, sql string) ([][]string, error) // in a session that stays open
	Exec(ctx context.Context, name, sql string) error          // in a new session of that name, if possible
	Connect(ctx context.Context, l Login) (Session, error)
	PinnedSettings() map[string]string // what all these sessions override

	Major() int
	MissingLibraries(settings map[string]string) []string // the preloaded libraries that this image lacks
	// Run runs the program postgres. refused: it has failed without being killed.
	Run(ctx context.Context, args []string, stderr func(line string)) (out string, refused bool, err error)
}

// Postmaster identifies one run of the server. It is zero if none runs.
type Postmaster struct {
	PID, Major int
	Began      time.Time
	Preload    string // its shared_preload_libraries
}

// Login describes a new session.
type Login struct {
	Database   string            // empty: any
	Settings   map[string]string // in place of pinned ones
	EvenIfFull bool              // without a Database: take a WAL sender if no connection slot is free
}

// Session is an open connection.
type Session struct {
	Query func(ctx context.Context, sql string) ([][]string, error)
	Close func()
}

// ErrNotRunning is returned by methods that need a running Postgres.
var ErrNotRunning = errors.New("postgres is not running")

// ExitError means that the postmaster has exited during its start.
type ExitError struct {
	Err    error
	Killed bool
	Tail   []string // the end of its log
	Reason string   // the line that says why
}

func (e ExitError) Error() string { return e.Err.Error() }
func (e ExitError) Unwrap() error { return e.Err }

// SQLSTATEs.
const (
	codeRejected      = "28000" // a login is refused, as by pg_hba.conf or pg_ident.conf
	codeNoConnections = "55000" // the database allows no connections
)

func sqlState(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	return ""
}

// serverMessage is the text of an error, without the details of our connection if Postgres sent it.
func serverMessage(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return strings.TrimSuffix(e.Message+". "+e.Detail, ". ")
	}
	return err.Error()
}

func parseUint(s string) uint64 {
	n, _ := strconv.ParseUint(s, 10, 63) // NULL is 0
	return n
}
