// SPDX-License-Identifier: Apache-2.0

package pgremote

import (
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// These sessions go to the server that a standby cluster follows, which PGQUORUM_FOLLOW names. pgquorum does not manage
// that server, and cannot repair what is wrong there. So each failed login is turned into a message that tells the
// operator what to change.

// sessionName is the application_name of a session that streams no WAL.
const sessionName = "pgquorum_follow"

// Session is a connection to a server of a URL.
type Session struct{ conn *pgconn.PgConn }

// connect opens a session in a database, or a replication connection if that is empty.
func (u URL) connect(ctx context.Context, h Host, database string) (*Session, error) {
	return u.connectWith(ctx, h, sessionName, database, conf.PlainOptions)
}

func (u URL) connectWith(ctx context.Context, h Host, name, database, settings string) (*Session, error) {
	options := append(u.Login(h), [2]string{"passfile", "/dev/null"}, [2]string{"application_name", name})
	if database == "" {
		options = append(options, [2]string{"replication", "true"})
	} else {
		options = append(options, [2]string{"dbname", database}, [2]string{"options", settings})
	}
	cfg, err := pgconn.ParseConfig(ConnInfo(options))
	if err != nil {
		return nil, fmt.Errorf("the TLS options of PGQUORUM_FOLLOW cannot be used: %w", errors.Unwrap(err))
	}
	conn, err := pgconn.ConnectConfig(ctx, cfg)
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Code == "53300" && database != "" { // a WAL sender needs no connection slot
		cfg.RuntimeParams["replication"] = "database"
		conn, err = pgconn.ConnectConfig(ctx, cfg)
	}
	if err != nil {
		return nil, u.explain(h, database, err)
	}
	return &Session{conn}, nil
}

// ErrDown means that a server does not run, cannot be reached, or is starting or stopping.
var ErrDown = errors.New("does not answer")

// ErrNoSender means that a server takes no further replication connection.
var ErrNoSender = errors.New("has no WAL sender left")

var rejectedAddress = regexp.MustCompile(`host "([^"]+)"`)

// explain adds the remedy to a failed login.
func (u URL) explain(h Host, database string, err error) error {
	refusal, refused := errors.AsType[*pgconn.PgError](err)
	if !refused {
		cause := err.Error()
		if _, isNet := errors.AsType[net.Error](err); !isNet && strings.Contains(cause, "tls") {
			return fmt.Errorf("%s cannot be reached with the TLS options of PGQUORUM_FOLLOW: %s", h, cause[strings.LastIndex(cause, "tls"):])
		}
		return fmt.Errorf("%s %w (%s)", h, ErrDown, cause[strings.LastIndex(cause, ": ")+2:])
	}
	switch refusal.Code {
	case "57P03":
		return fmt.Errorf("%s %w (%s)", h, ErrDown, refusal.Message)
	case "28P01":
		return fmt.Errorf("%s refuses the password of %s: correct it in PGQUORUM_FOLLOW, and start the nodes again", h, u.User)
	case "42501":
		if database == "" {
			return fmt.Errorf("%s does not let %s replicate: run ALTER ROLE %s REPLICATION there", h, u.User, conf.QuoteIdent(u.User))
		}
	case "28000":
		if strings.Contains(refusal.Message, "pg_hba.conf rejects") {
			return fmt.Errorf("%s rejects %s by a rule in pg_hba.conf, as pgquorum does for a moment while a node changes its role: if this lasts, check the rules there", h, u.User)
		}
		if from := rejectedAddress.FindStringSubmatch(refusal.Message); from != nil && strings.Contains(refusal.Message, "pg_hba.conf") {
			return fmt.Errorf("%s has no rule in pg_hba.conf for this node (%s): add one for all nodes, and reload it, for example: host replication,all %s all scram-sha-256",
				h, from[1], conf.HBAQuote(u.User))
		}
	case "53300":
		if database == "" {
			return fmt.Errorf("%s %w: raise max_wal_senders there by three for each node here, and restart it", h, ErrNoSender)
		}
	}
	return fmt.Errorf("%s refuses the login: %s", h, refusal.Message)
}

// query returns the rows of one statement.
func (s *Session) query(ctx context.Context, sql string) ([][]string, error) {
	results, err := s.conn.Exec(ctx, sql).ReadAll()
	if err != nil || len(results) == 0 {
		return nil, err
	}
	var rows [][]string
	for _, values := range results[0].Rows {
		row := make([]string, len(values))
		for i, v := range values {
			row[i] = string(v)
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// row returns the only row of a statement, which has at least so many columns.
func (s *Session) row(ctx context.Context, sql string, columns int) ([]string, error) {
	rows, err := s.query(ctx, sql)
	if err != nil {
		return nil, err
	}
	if len(rows) != 1 || len(rows[0]) < columns {
		return nil, errors.New("the answer is not that of a Postgres server")
	}
	return rows[0], nil
}

// Close ends the session.
func (s *Session) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_ = s.conn.Close(ctx)
}

func sqlState(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	return ""
}
