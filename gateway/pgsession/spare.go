// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
)

// Opens a "spare": a session's second connection, which logs in at a standby so that no login is needed after its
// promotion. A fresh backend is slow until it has loaded its caches. So the spare gets a "rehearsal" of the session's
// settings and prepared statements, and of the gateway's own SQL for finding commits. It then discards all that, and
// stays idle.

// spareSQL returns the client's port as the server sees it, and how many connections are left for ordinary roles. It
// stays in pg_stat_activity.
const spareSQL = `/* pgquorum_spare */ SET LOCAL search_path = pg_catalog; SELECT inet_client_port(),
	current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int - count(*)
	FROM pg_stat_get_backend_idset() i WHERE pg_stat_get_backend_dbid(i) <> 0`

// unlimitedSQL returns a row unless the session counts against a limit of its role or its database.
const unlimitedSQL = `SET LOCAL search_path = pg_catalog; SELECT 1 FROM pg_roles, pg_database
	WHERE rolname = session_user AND datname = current_database() AND rolconnlimit < 0 AND datconnlimit < 0`

// Spare is a session's second connection, to a standby that may be promoted (PROTOCOL 16.28). It has no state, so
// the session may change meanwhile, and Replay makes all its checks on the promoted server.
type Spare struct {
	*Server
	PID  uint32
	Port uint16
	Room int // for further connections

	Limited bool // its role or its database may have a CONNECTION LIMIT
}

// MayResume reports whether the session is unpinned, or may yet become so.
func (s *Session) MayResume() bool { return !s.pinnedForever }

// Rehearsal returns steps that load a backend's caches with what Replay will need.
func (s *Session) Rehearsal() [][]byte {
	// A backend that waits for a lock of replay keeps its own locks and its snapshot, even after its connection has ended.
	steps := slices.Insert(s.stateSteps(), len(s.settings), encodeQuery("SET lock_timeout = 50"))
	// From byXID on, the session's writes get a probe: the statement that makes a commit findable. The survey is the
	// query that precedes it. The probe is only parsed and bound here.
	if method := s.trace.survey.method; method >= byXID {
		return append(steps, encodeQuery(surveySQL), slices.Concat(parseProbe[method], bindProbe, syncMessage))
	}
	return steps
}

// LoadsLibraries reports whether the client asks for libraries at its login. A spare would discard what they set up.
func (c *Client) LoadsLibraries() bool {
	return strings.Contains(strings.ReplaceAll(strings.ToLower(string(c.startupMessage)), "-", "_"), "_preload_libraries")
}

// twin returns a client for a further login, which shares no state with the running session.
func (c *Client) twin() *Client {
	return &Client{startupMessage: c.startupMessage, usesTLS: c.usesTLS, verifier: c.verifier, clientKey: c.clientKey, saslFinal: c.saslFinal}
}

// OpenSpare logs in without involving the client, whose session may be running, and leaves the backend idle.
func (c *Client) OpenSpare(ctx context.Context, raw net.Conn, rehearsal [][]byte) (Spare, error) {
	b, err := c.twin().Reauthenticate(ctx, raw)
	if err != nil {
		return Spare{}, err
	}
	unlimited, err := runOwn(b, encodeQuery(unlimitedSQL), 1)
	if err != nil {
		return Spare{}, err
	}
	// A step may fail on a standby, and still succeed after its promotion.
	if _, err := runOwn(b, slices.Concat(rehearsal...), len(rehearsal)); err != nil {
		return Spare{}, err
	}
	x, err := runOwn(b, slices.Concat(encodeQuery("DISCARD ALL"), encodeQuery(spareSQL)), 2)
	if err != nil || x.failed || len(x.rows) != 1 || len(b.Key) < 4 {
		return Spare{}, cmp.Or(err, errors.New("the standby refuses the session's queries"))
	}
	s := Spare{Server: b, PID: binary.BigEndian.Uint32(b.Key), Limited: len(unlimited.rows) == 0}
	_, err = fmt.Sscan(strings.Join(x.rows[0], " "), &s.Port, &s.Room)
	return s, err
}
