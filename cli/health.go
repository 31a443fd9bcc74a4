// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/api/status"
)

// healthTimeout is short, so that this command ends before the container's own limit: our message says more.
const healthTimeout = 2 * time.Second

// Health is the container's health check. A node that waits, clones or elects is healthy: some networks give an unhealthy container
// no name, and then its peers could never find it. With --ready the node must serve or stream. An ordinary single server has no
// socket, so there the command asks Postgres itself.
func Health(ctx context.Context, c Call) int {
	var ready bool
	_, code, done := c.parse("health", 0, func(f *flag.FlagSet) {
		f.BoolVar(&ready, "ready", false, "only healthy while the node serves or streams")
	})
	if done {
		return code
	}
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	text, err := c.health(ctx, ready)
	if err != nil {
		return c.fail(err)
	}
	fmt.Fprintln(c.Stdout, text)
	return exitOK
}

func (c Call) health(ctx context.Context, ready bool) (string, error) {
	cl := c.client()
	if _, err := os.Stat(cl.path); errors.Is(err, fs.ErrNotExist) && cl.single {
		return c.lone(ctx, ready)
	}
	url := status.PathHealth
	if ready {
		url += "?ready=1"
	}
	var out status.Outcome
	_, err := cl.answer(ctx, http.MethodGet, url, nil, &out)
	return cmp.Or(out.Message, "ok"), err
}

// clustered reports whether this container is meant to be a member of a cluster.
func clustered(getenv func(string) string) bool {
	return getenv("PGQUORUM_PEERS") != "" || getenv("PGQUORUM_PEERS_FILE") != ""
}

// lone checks an ordinary server. While the image's scripts set it up it listens on the unix socket only: that is
// healthy, and not ready.
func (c Call) lone(ctx context.Context, ready bool) (string, error) {
	port, dir := c.listens()
	user := cmp.Or(c.orFile("POSTGRES_USER"), "postgres")
	err := accepts(ctx, "tcp", net.JoinHostPort("127.0.0.1", port), user)
	if err != nil && !ready {
		if accepts(ctx, "unix", dir+"/.s.PGSQL."+port, user) == nil {
			err = nil
		}
	}
	return "postgres accepts connections", err
}

// listens says where a single server listens: by its own word in its pid file, which knows of a port that was set in
// postgresql.conf, else by the environment.
func (c Call) listens() (port, dir string) {
	port = cmp.Or(c.Getenv("PGPORT"), "5432")
	dir = cmp.Or(strings.Split(c.Getenv("PGHOST"), ",")[0], "/var/run/postgresql")
	if !strings.HasPrefix(dir, "/") {
		dir = "/var/run/postgresql"
	}
	text, err := os.ReadFile(filepath.Join(c.Getenv("PGDATA"), "postmaster.pid"))
	if lines := strings.Split(string(text), "\n"); err == nil && len(lines) > 4 { // else it is down, or only starting
		port, dir = cmp.Or(lines[3], port), cmp.Or(lines[4], dir)
	}
	return port, dir
}

const (
	cannotConnect = "57P03" // starting up, shutting down, in recovery without hot standby
	messageMax    = 16 << 10
)

// accepts begins a session as a client would and judges the first answer: a demand for a password is as good as a
// welcome, and so is every refusal but "not now".
func accepts(ctx context.Context, network, address, user string) error {
	var d net.Dialer
	conn, err := d.DialContext(ctx, network, address)
	if err != nil {
		return fmt.Errorf("connect to postgres: %w", err)
	}
	defer conn.Close()
	if t, ok := ctx.Deadline(); ok {
		_ = conn.SetDeadline(t) // a connection that takes no deadline fails right after
	}
	server := pgproto3.NewFrontend(conn, conn)
	server.SetMaxBodyLen(messageMax)
	server.Send(&pgproto3.StartupMessage{
		ProtocolVersion: pgproto3.ProtocolVersion30,
		Parameters:      map[string]string{"user": user, "database": "postgres", "application_name": "pgquorum health"},
	})
	if err := server.Flush(); err != nil {
		return fmt.Errorf("greet postgres on %s: %w", address, err)
	}
	for {
		answer, err := server.Receive()
		if err != nil {
			return fmt.Errorf("hear postgres on %s: %w", address, err)
		}
		switch m := answer.(type) {
		case *pgproto3.AuthenticationOk, *pgproto3.ParameterStatus, *pgproto3.BackendKeyData, *pgproto3.NoticeResponse:
			// Let in without a password. To leave before the server is ready would show in its log.
		case *pgproto3.ReadyForQuery:
			server.Send(&pgproto3.Terminate{})
			_ = server.Flush() // politeness only
			return nil
		case pgproto3.AuthenticationResponseMessage:
			return nil
		case *pgproto3.ErrorResponse:
			if m.Code == cannotConnect {
				return fmt.Errorf("postgres on %s does not accept connections yet", address)
			}
			return nil
		default:
			return fmt.Errorf("hear postgres on %s: unexpected message %T", address, m)
		}
	}
}
