// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster/command"
)

// healthTimeout is shorter than Docker's health check timeout, because our message is more useful.
const healthTimeout = 2 * time.Second

// Health is the container's health check. A node that waits, clones or elects is healthy: some networks give an
// unhealthy container no DNS name, and its peers could never find it. With --ready the node must serve or stream. A
// standalone server has no socket, so Postgres is checked directly.
func Health(ctx context.Context, c Call) int {
	a, code, done := c.parse("health")
	if done {
		return code
	}
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	begun := time.Now()
	text, err := c.health(ctx, a.Bool(command.Ready), a.Bool(command.Rejoined))
	took := time.Since(begun).Milliseconds()
	switch {
	case a.Bool(command.JSON) && err != nil:
		return printJSON(c, status.Outcome{Message: err.Error(), DurationMS: took}, exitFailure)
	case a.Bool(command.JSON):
		return printJSON(c, status.Outcome{OK: true, Message: text, DurationMS: took}, exitOK)
	case err != nil:
		return c.fail(err)
	}
	fmt.Fprintln(c.Stdout, text)
	return exitOK
}

func (c Call) health(ctx context.Context, ready, rejoined bool) (string, error) {
	cl := c.client()
	if _, err := os.Stat(cl.path); cl.inPlace || (errors.Is(err, fs.ErrNotExist) && cl.standalone) {
		return c.checkStandalone(ctx, ready)
	}
	query := url.Values{}
	if ready {
		query.Set("ready", "1")
	}
	if rejoined {
		query.Set("rejoined", "1")
	}
	target := url.URL{Path: status.PathHealth, RawQuery: query.Encode()}
	var out status.Outcome
	_, err := cl.call(ctx, http.MethodGet, target.String(), nil, &out)
	return cmp.Or(out.Message, "ok"), err
}

// clustered reports whether this container is configured as a cluster member.
func clustered(getenv func(string) string) bool {
	return getenv("PGQUORUM_PEERS") != "" || getenv("PGQUORUM_PEERS_FILE") != ""
}

// checkStandalone checks a standalone server. During the image's init scripts it listens only on the Unix socket, which
// is healthy but not ready.
func (c Call) checkStandalone(ctx context.Context, ready bool) (string, error) {
	port, dir := c.listenAddress()
	user := cmp.Or(c.envOrFile("POSTGRES_USER"), "postgres")
	err := pingPostgres(ctx, "tcp", net.JoinHostPort("127.0.0.1", port), user)
	if err != nil && !ready {
		if pingPostgres(ctx, "unix", dir+"/.s.PGSQL."+port, user) == nil {
			err = nil
		}
	}
	return "postgres accepts connections", err
}

// listenAddress returns where a standalone server listens. postmaster.pid takes precedence over the environment,
// because it reflects postgresql.conf.
func (c Call) listenAddress() (port, dir string) {
	port = cmp.Or(c.Getenv("PGPORT"), "5432")
	dir = cmp.Or(strings.Split(c.Getenv("PGHOST"), ",")[0], "/var/run/postgresql")
	if !strings.HasPrefix(dir, "/") {
		dir = "/var/run/postgresql"
	}
	text, err := os.ReadFile(filepath.Join(c.Getenv("PGDATA"), "postmaster.pid"))
	// Otherwise it is down or still starting.
	if lines := strings.Split(string(text), "\n"); err == nil && len(lines) > 4 {
		port, dir = cmp.Or(lines[3], port), cmp.Or(lines[4], dir)
	}
	return port, dir
}

const (
	cannotConnect = "57P03" // starting up, shutting down, in recovery without hot standby
	messageMax    = 16 << 10
)

// pingPostgres works like pg_isready: an authentication request, a login, or any error but cannot_connect_now counts as
// success.
func pingPostgres(ctx context.Context, network, address, user string) error {
	var d net.Dialer
	conn, err := d.DialContext(ctx, network, address)
	if err != nil {
		return fmt.Errorf("connect to postgres: %w", err)
	}
	defer conn.Close()
	if t, ok := ctx.Deadline(); ok {
		_ = conn.SetDeadline(t) // on failure, the next call fails too
	}
	server := pgproto3.NewFrontend(conn, conn)
	server.SetMaxBodyLen(messageMax)
	server.Send(&pgproto3.StartupMessage{
		ProtocolVersion: pgproto3.ProtocolVersion30,
		Parameters:      map[string]string{"user": user, "database": "postgres", "application_name": "pgquorum health"},
	})
	if err := server.Flush(); err != nil {
		return fmt.Errorf("send the startup message to postgres on %s: %w", address, err)
	}
	for {
		answer, err := server.Receive()
		if err != nil {
			return fmt.Errorf("read from postgres on %s: %w", address, err)
		}
		switch m := answer.(type) {
		case *pgproto3.AuthenticationOk, *pgproto3.ParameterStatus, *pgproto3.BackendKeyData, *pgproto3.NoticeResponse:
			// Trusted. Disconnecting before ReadyForQuery would show in the server's log.
		case *pgproto3.ReadyForQuery:
			server.Send(&pgproto3.Terminate{})
			_ = server.Flush() // best effort
			return nil
		case pgproto3.AuthenticationResponseMessage:
			return nil
		case *pgproto3.ErrorResponse:
			if m.Code == cannotConnect {
				return fmt.Errorf("postgres on %s does not accept connections yet", address)
			}
			return nil
		default:
			return fmt.Errorf("read from postgres on %s: unexpected message %T", address, m)
		}
	}
}
