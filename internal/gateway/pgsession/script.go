// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"slices"
	"strings"
)

// scriptTools go on with their next statement after an error, but not after the loss of their connection (PROTOCOL 16.18).
var scriptTools = []string{"psql", "pg_restore"}

// libpqKeys are all that libpq can put into a startup message.
var libpqKeys = []string{"user", "database", "replication", "options", "application_name", "client_encoding", "datestyle", "timezone", "geqo"}

// program is what is known of a client's program. The tools can be given any name, so one that logs in as they do counts as one of them until
// it does something that drivers do.
type program struct {
	tool       bool // it has logged in under the name of one
	maybe      bool // it may be one under another name
	named      bool // they always send a name, unless it is set to nothing
	semicolons bool // it has ended a statement with one, as they do with each of a file
	ended      bool // its last message was COMMIT or ROLLBACK, as drivers spell them
}

// Introduce takes what the client has said when it logged in.
func (s *Session) Introduce(c *Client) {
	name := c.Setting("application_name")
	s.program = program{tool: slices.Contains(scriptTools, name), maybe: true, named: name != ""}
	words := strings.Split(string(c.hello[8:]), "\x00")
	for i := 0; i+1 < len(words) && words[i] != ""; i += 2 {
		if !slices.Contains(libpqKeys, words[i]) && !strings.HasPrefix(words[i], "_pq_.") {
			s.program.maybe = false
		}
	}
}

// sends takes one of the client's messages.
func (p *program) sends(m message) {
	switch {
	case !p.maybe:
	case p.ended: // psql --single-transaction says nothing more after its COMMIT
		p.maybe = false
	case m.kind == 'P': // psql has \bind, which prepares without a name
		p.maybe = p.semicolons && text(m.body) == ""
	case m.kind == 'Q' && !m.long:
		sql := bytes.TrimRight(m.body, spaces+"\x00")
		switch {
		case bytes.HasPrefix(sql, []byte("SET ")): // poolers and drivers begin so, with or without a semicolon
		case bytes.HasSuffix(sql, []byte(";")):
			p.semicolons = true
		default:
			p.maybe, p.ended = p.named || p.semicolons, string(sql) == "COMMIT" || string(sql) == "ROLLBACK"
		}
	}
}

// runsScript reports whether the client may go on after an error as if nothing had happened. A pooler passes on its client's name by SET.
func (s *Session) runsScript() bool {
	p := s.program
	return p.tool || p.maybe && (p.named || p.semicolons) || slices.Contains(scriptTools, s.reported["application_name"])
}
