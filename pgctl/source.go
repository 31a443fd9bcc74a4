// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/pgctl/data/tablespace"
	"github.com/pgquorum/pgquorum/pgctl/replication/discarded"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// A node that cannot follow the primary gets its data from a source: by a rewind (pg_rewind), or by a clone
// (pg_basebackup). This file has how those programs and psql log in there, and what their failures mean. They report
// only text, so they run in the C locale, and libpq's messages are matched. That tells a source that cannot be reached
// from other failures, which say something about the data.

// Source is the node from which a clone or rewind copies.
type Source struct {
	Host string // a name, for messages and TLS; may be an address
	Addr string // its IP address
	Port int
	Keep bool // the data that a clone replaces stays beside it (PROTOCOL 20.7)

	GivenUp bool // a clone may delete the old data first, if both do not fit (PROTOCOL 8.5.a)

	Scrubbed bool // the state of its pages is known, so a wrong checksum does not end a clone (PROTOCOL 24.6)

	External *ExternalSource // nil: it is a member

	Fork discarded.Fork // where this node's history left the cluster's; what follows is saved for the operator
}

// ExternalSource is a server outside the cluster.
type ExternalSource struct {
	Options [][2]string // of libpq
	Slot    string      // retains the WAL for the clone; empty: a temporary one
}

const sourceService = "pgquorum_source"

// sourceLogin returns the libpq options with which this node logs in to the source.
func (p *Postgres) sourceLogin(src Source, app string) [][2]string {
	mode, binding := "require", "require"
	if !p.opt.ReplTLS {
		mode, binding = "prefer", "prefer"
	}
	addr := src.Addr
	if addr == "" {
		addr = src.Host
	}
	var login [][2]string
	if src.External != nil {
		login = src.External.Options
	} else {
		login = [][2]string{
			{"host", src.Host},
			{"hostaddr", addr},
			{"port", strconv.Itoa(src.Port)},
			{"user", p.opt.ReplUser},
			{"password", string(p.creds().Replication)},
			{"sslmode", mode},
			{"channel_binding", binding},
		}
	}
	return slices.Concat(login, [][2]string{
		{"application_name", app},
		{"options", conf.OptionsOn(p.major(), conf.PeerOptions)},
		{"connect_timeout", "5"},
	})
}

// sourceEnv writes a service file for a program that connects to the source, and returns the environment that names
// it. A password on the command line could be read by everybody.
func (p *Postgres) sourceEnv(src Source, app string) ([]string, error) {
	text, err := conf.ServiceGroup(sourceService, p.confFile("none"), slices.Concat(p.sourceLogin(src, app), [][2]string{
		// A host that loses power closes no connection. The program would wait for its answer for hours (PROTOCOL
		// 8.3.f).
		{"keepalives_idle", "10"},
		{"keepalives_interval", "5"},
		{"keepalives_count", "4"},
		{"tcp_user_timeout", "30000"},
	}))
	if err == nil {
		err = p.writer.save(p.confFile("source.conf"), []byte(text))
	}
	if err != nil {
		return nil, fmt.Errorf("write service file: %w", err)
	}
	var env []string
	for _, kv := range p.env {
		if !strings.HasPrefix(kv, "PGSERVICEFILE=") && !strings.HasPrefix(kv, "LC_") && !strings.HasPrefix(kv, "LANG") {
			env = append(env, kv)
		}
	}
	return append(env, "PGSERVICEFILE="+p.confFile("source.conf"), "LC_ALL=C"), nil
}

// querySource runs a statement on the source. If its login is refused, it tries again as a WAL sender, which needs no
// slot of max_connections (PROTOCOL 8.12).
func (p *Postgres) querySource(ctx context.Context, db string, env []string, sql string) (string, error) {
	run := func(options string) (string, error) {
		return p.runTool(ctx, toolSpec{name: "psql", env: env, args: []string{
			"--no-psqlrc", "--no-password", "--quiet", "--tuples-only", "--no-align", "--dbname=service=" + sourceService + " dbname=" + db + options, "--command=" + sql,
		}})
	}
	out, err := run("")
	if loginRefused(err) {
		return run(" replication=database")
	}
	return out, err
}

// loginRefused reports whether a program may have found no free connection slot. libpq shows no SQLSTATE for a login,
// and the server's message may be in any language.
func loginRefused(err error) bool {
	return err != nil && strings.Contains(err.Error(), libpqConnectFailure) && !strings.Contains(err.Error(), "timeout expired")
}

// querySourceAnyDB is querySource in database postgres, or else in template1.
func (p *Postgres) querySourceAnyDB(ctx context.Context, env []string, sql string) (string, error) {
	out, err := p.querySource(ctx, mainDB, env, sql)
	if err != nil && ctx.Err() == nil { // the source may have no database postgres
		if other, e := p.querySource(ctx, templateDB, env, sql); e == nil || (loginRefused(err) && !loginRefused(e)) {
			out, err = other, e
		}
	}
	return out, err
}

// sourceTablespaces lists the tablespaces of the source that are outside its data directory.
func (p *Postgres) sourceTablespaces(ctx context.Context, env []string) ([]tablespace.Link, error) {
	out, err := p.querySourceAnyDB(ctx, env, "SELECT oid, pg_catalog.pg_tablespace_location(oid) FROM pg_catalog.pg_tablespace")
	if err != nil {
		return nil, fmt.Errorf("query the source's tablespaces: %w", err)
	}
	var links []tablespace.Link
	for line := range strings.Lines(out) {
		number, path, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "|")
		if oid, err := strconv.ParseUint(number, 10, 32); err == nil && filepath.IsAbs(path) {
			links = append(links, tablespace.Link{OID: uint32(oid), Path: path})
		}
	}
	return links, nil
}

// ErrSourceUnreachable means that a rewind did not reach its source.
var ErrSourceUnreachable = errors.New("the source cannot be reached")

// libpqConnectFailure is part of libpq's message for any failed connection attempt.
const libpqConnectFailure = "connection to server"

var lostConnection = regexp.MustCompile(`could not receive data from server|server closed the connection|terminating connection|SSL (SYSCALL error|error|connection has been closed)`)

// connectionLost reports whether libpq's output shows that an established connection was lost.
func connectionLost(stderr string) bool {
	return !strings.Contains(stderr, libpqConnectFailure) && lostConnection.MatchString(stderr)
}

// wrapUnreachable wraps err in ErrSourceUnreachable if it or the output shows a connection failure.
func wrapUnreachable(err error, stderr string) error {
	if stderr += err.Error(); strings.Contains(stderr, libpqConnectFailure) || connectionLost(stderr) {
		return fmt.Errorf("%w: %w", ErrSourceUnreachable, err)
	}
	return err
}
