// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// withoutWrapper is shell code that bypasses Debian's pg_wrapper, a Perl script that costs more than most statements.
const withoutWrapper = "PATH=/usr/lib/postgresql/$PG_MAJOR/bin:$PATH; "

// Psql runs psql in a container.
func Psql(ctx context.Context, c docker.Container, args ...string) (docker.Result, error) {
	return c.Exec(ctx, append([]string{"sh", "-c", withoutWrapper + `exec psql "$@"`, "psql"}, args...)...)
}

// SQL runs a statement in a node's container and returns psql's bare output.
func (tc *Cluster) SQL(ctx context.Context, node, statement string) (string, error) {
	c, err := tc.Container(ctx, node)
	if err != nil {
		return "", err
	}
	res, err := Psql(ctx, c, "-XAtq", "-v", "ON_ERROR_STOP=1", "-U", "postgres", "-c", statement)
	if err == nil && res.Code != 0 {
		err = fmt.Errorf("%s: %s: %s", node, statement, res.Stderr)
	}
	return strings.TrimSpace(res.Stdout), err
}

// Connect opens a connection from the clients' network.
func (tc *Cluster) Connect(ctx context.Context, dsn string) (*pgx.Conn, error) {
	cfg, err := pgx.ParseConfig(dsn)
	if err != nil {
		return nil, err
	}
	if tc.From.Dial != nil {
		cfg.LookupFunc, cfg.DialFunc = tc.From.Lookup, tc.From.Dial
	}
	return pgx.ConnectConfig(ctx, cfg)
}

func Connect(ctx context.Context, c docker.Container) (*pgx.Conn, error) {
	addr, err := c.Addr(ctx, "5432")
	if err != nil {
		return nil, err
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("parse the address: %w", err)
	}
	return pgx.Connect(ctx, fmt.Sprintf("host=%s port=%s user=postgres password='%s' dbname=postgres connect_timeout=2", host, port, Password))
}

// Query runs a single-value query through a container's published port.
func Query(t *testing.T, c docker.Container, sql string, args ...any) string {
	t.Helper()
	ctx := Deadline(t, 10*time.Second)
	conn, err := Connect(ctx, c)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(ctx)
	var answer string
	if err := conn.QueryRow(ctx, sql, args...).Scan(&answer); err != nil && !errors.Is(err, pgx.ErrNoRows) {
		t.Fatalf("%s: %v", sql, err)
	}
	return answer
}

// QueryWithRetry is query for a server that may step down briefly: on a busy host a member can lose its lease.
func QueryWithRetry(t *testing.T, c docker.Container, sql string) string {
	t.Helper()
	var answer string
	if err := docker.Wait(Deadline(t, HangTimeout), "an answer to "+sql, func(ctx context.Context) error {
		conn, err := Connect(ctx, c)
		if err != nil {
			return err
		}
		defer conn.Close(ctx)
		if err = conn.QueryRow(ctx, sql).Scan(&answer); errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return answer
}

// AddNote inserts a marker row into table notes and returns all notes.
func (tc *Cluster) AddNote(note string) string {
	tc.T.Helper()
	_, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), "CREATE TABLE IF NOT EXISTS notes (note text); INSERT INTO notes VALUES ('"+note+"')")
	tc.Must(err)
	all, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), ListNotes)
	tc.Must(err)
	return all
}

const ListNotes = "SELECT string_agg(note, ' ' ORDER BY ctid) FROM notes"

func (tc *Cluster) WaitNotesOnAllNodes(want string) {
	tc.T.Helper()
	for _, n := range tc.Nodes() {
		ctx, cancel := tc.WithTimeout(HangTimeout)
		tc.Must(docker.Wait(ctx, n+" to hold "+want, func(ctx context.Context) error {
			got, err := tc.SQL(ctx, n, ListNotes)
			if err == nil && got != want {
				err = errors.New("it holds " + got)
			}
			return err
		}))
		cancel()
	}
}

// SwitchWAL switches the primary to a new WAL segment and returns the name of the finished one.
func (tc *Cluster) SwitchWAL() string {
	tc.T.Helper()
	// Postgres 13 cannot subtract a number from an LSN.
	name, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), `SELECT pg_walfile_name((to_hex(n >> 32) || '/' || to_hex(n & 4294967295))::pg_lsn)
		FROM (SELECT (pg_switch_wal() - '0/1')::bigint AS n) AS last_byte`)
	tc.Must(err)
	return name
}

// WaitWritable waits until a node accepts writes or, if want is false, refuses them with SQLSTATE 25006.
func (tc *Cluster) WaitWritable(node string, want bool) {
	tc.T.Helper()
	dsn, err := tc.NodeDSN(node)
	tc.Must(err)
	ctx, cancel := tc.WithTimeout(HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, fmt.Sprintf("%s to take writes: %t", node, want), func(ctx context.Context) error {
		c, err := pgx.Connect(ctx, dsn)
		if err != nil {
			return err
		}
		defer c.Close(ctx)
		if err := c.QueryRow(ctx, "select from hook").Scan(); err != nil {
			return fmt.Errorf("read: %w", err)
		}
		_, err = c.Exec(ctx, "insert into orders select coalesce(max(id), 0) + 1 from orders")
		var pg *pgconn.PgError
		refused := errors.As(err, &pg) && pg.Code == "25006"
		if (want && err == nil) || (!want && refused) {
			return nil
		}
		return errors.Join(fmt.Errorf("it was refused: %t", refused), err)
	}))
}

// WaitRoleAt waits until an address reaches a standby or, if standby is false, a primary.
func (tc *Cluster) WaitRoleAt(address string, standby bool) {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, fmt.Sprintf("a server with standby=%t", standby), func(ctx context.Context) error {
		c, err := pgx.Connect(ctx, address)
		if err != nil {
			return err
		}
		defer c.Close(ctx)
		var got bool
		if err := c.QueryRow(ctx, "select pg_is_in_recovery()").Scan(&got); err != nil {
			return err
		}
		return ErrorIf(got != standby, fmt.Sprintf("standby=%t", got))
	}))
}

func (tc *Cluster) MustSQL(node, statement string) string {
	tc.T.Helper()
	out, err := tc.SQL(tc.Ctx, node, statement)
	tc.Must(err)
	return out
}

// WaitCronRuns waits until the once-a-second pg_cron job has run twice more.
func (tc *Cluster) WaitCronRuns(node string, ask func(node, sql string) string) {
	tc.T.Helper()
	since := ask(node, "select now()")
	ctx, cancel := tc.WithTimeout(HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "the job to run on "+node, func(context.Context) error {
		if n := ask(node, "select count(*) from ticks where at > '"+since+"'"); n != "0" && n != "1" {
			return nil
		}
		return fmt.Errorf("it has not run twice since %s", since)
	}))
}

// CreateTablespace creates one on the primary, with a table in it. Both statements wait for a standby.
func (tc *Cluster) CreateTablespace(primary, name, path string, limit time.Duration) {
	tc.T.Helper()
	_, err := tc.Exec(tc.Ctx, primary, "install -d -o postgres "+path)
	tc.Must(err)
	ctx, cancel := tc.WithTimeout(limit)
	defer cancel()
	began := time.Now()
	_, err = tc.SQL(ctx, primary, fmt.Sprintf("create tablespace %s location '%s'", name, path))
	tc.Must(err)
	_, err = tc.SQL(ctx, primary, fmt.Sprintf("create table in_%s tablespace %s as select generate_series(1, 1000) i", name, name))
	tc.Must(err)
	tc.T.Logf("tablespace %s: commits waited for %s", name, time.Since(began).Round(time.Millisecond))
}
