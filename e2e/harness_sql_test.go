// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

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

// sql runs a statement in a node's container and returns psql's bare output.
func (tc *testCluster) sql(ctx context.Context, node, statement string) (string, error) {
	c, err := tc.Container(ctx, node)
	if err != nil {
		return "", err
	}
	res, err := c.Exec(ctx, "psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-U", "postgres", "-c", statement)
	if err == nil && res.Code != 0 {
		err = fmt.Errorf("%s: %s: %s", node, statement, res.Stderr)
	}
	return strings.TrimSpace(res.Stdout), err
}

// connect opens a connection from the clients' network.
func (tc *testCluster) connect(ctx context.Context, dsn string) (*pgx.Conn, error) {
	cfg, err := pgx.ParseConfig(dsn)
	if err != nil {
		return nil, err
	}
	if tc.from.Dial != nil {
		cfg.LookupFunc, cfg.DialFunc = tc.from.Lookup, tc.from.Dial
	}
	return pgx.ConnectConfig(ctx, cfg)
}

func connect(ctx context.Context, c docker.Container) (*pgx.Conn, error) {
	addr, err := c.Addr(ctx, "5432")
	if err != nil {
		return nil, err
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("parse the address: %w", err)
	}
	return pgx.Connect(ctx, fmt.Sprintf("host=%s port=%s user=postgres password='%s' dbname=postgres connect_timeout=2", host, port, password))
}

// query runs a single-value query through a container's published port.
func query(t *testing.T, c docker.Container, sql string, args ...any) string {
	t.Helper()
	ctx := deadline(t, 10*time.Second)
	conn, err := connect(ctx, c)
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

// queryWithRetry is query for a server that may step down briefly: on a busy host a member can lose its lease.
func queryWithRetry(t *testing.T, c docker.Container, sql string) string {
	t.Helper()
	var answer string
	if err := docker.Wait(deadline(t, time.Minute), "an answer to "+sql, func(ctx context.Context) error {
		conn, err := connect(ctx, c)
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

// addNote inserts a marker row into table notes and returns all notes.
func (tc *testCluster) addNote(note string) string {
	tc.t.Helper()
	_, err := tc.sql(tc.ctx, tc.primary(), "CREATE TABLE IF NOT EXISTS notes (note text); INSERT INTO notes VALUES ('"+note+"')")
	tc.must(err)
	all, err := tc.sql(tc.ctx, tc.primary(), listNotes)
	tc.must(err)
	return all
}

const listNotes = "SELECT string_agg(note, ' ' ORDER BY ctid) FROM notes"

func (tc *testCluster) waitNotesOnAllNodes(want string) {
	tc.t.Helper()
	for _, n := range tc.Nodes() {
		ctx, cancel := tc.withTimeout(20 * time.Second)
		tc.must(docker.Wait(ctx, n+" to hold "+want, func(ctx context.Context) error {
			got, err := tc.sql(ctx, n, listNotes)
			if err == nil && got != want {
				err = errors.New("it holds " + got)
			}
			return err
		}))
		cancel()
	}
}

// switchWAL switches the primary to a new WAL segment and returns the name of the finished one.
func (tc *testCluster) switchWAL() string {
	tc.t.Helper()
	// Postgres 13 cannot subtract a number from an LSN.
	name, err := tc.sql(tc.ctx, tc.primary(), `SELECT pg_walfile_name((to_hex(n >> 32) || '/' || to_hex(n & 4294967295))::pg_lsn)
		FROM (SELECT (pg_switch_wal() - '0/1')::bigint AS n) AS last_byte`)
	tc.must(err)
	return name
}

// waitWritable waits until a node accepts writes or, if want is false, refuses them with SQLSTATE 25006.
func (tc *testCluster) waitWritable(node string, want bool) {
	tc.t.Helper()
	dsn, err := tc.NodeDSN(node)
	tc.must(err)
	ctx, cancel := tc.withTimeout(30 * time.Second)
	defer cancel()
	tc.must(docker.Wait(ctx, fmt.Sprintf("%s to take writes: %t", node, want), func(ctx context.Context) error {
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
		if want && err == nil || !want && refused {
			return nil
		}
		return errors.Join(fmt.Errorf("it was refused: %t", refused), err)
	}))
}

// waitRoleAt waits until an address reaches a standby or, if standby is false, a primary.
func (tc *testCluster) waitRoleAt(address string, standby bool) {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(20 * time.Second)
	defer cancel()
	tc.must(docker.Wait(ctx, fmt.Sprintf("a server with standby=%t", standby), func(ctx context.Context) error {
		c, err := pgx.Connect(ctx, address)
		if err != nil {
			return err
		}
		defer c.Close(ctx)
		var got bool
		if err := c.QueryRow(ctx, "select pg_is_in_recovery()").Scan(&got); err != nil {
			return err
		}
		return errorIf(got != standby, fmt.Sprintf("standby=%t", got))
	}))
}
