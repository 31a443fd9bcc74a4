// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"slices"
	"strings"
)

// After a failover a driver gets an error for its lost transaction, and stays connected. A script must not: it would go
// on with its next statement, and apply the rest without what was lost. So the gateway guesses whether a client runs
// one, and disconnects such a client instead.

// scriptTools continue with the next statement after an error, but not after losing the connection (PROTOCOL 16.18).
var scriptTools = []string{"psql", "pg_restore"}

// libpqKeys are all parameters that libpq can put into a StartupMessage.
var libpqKeys = []string{"user", "database", "replication", "options", "application_name", "client_encoding", "datestyle", "timezone", "geqo"}

// clientProgram guesses whether the client is one of scriptTools. They can run under any application_name, so a libpq
// client counts as one until it behaves like a driver.
type clientProgram struct {
	tool       bool // its application_name is that of a tool
	maybe      bool // it may be a tool under another name
	named      bool // it sent an application_name, as the tools do by default
	semicolons bool // it has ended a statement with a semicolon, as in a script file
	ended      bool // its last message was COMMIT or ROLLBACK, as drivers spell them
}

// IdentifyClient records what the StartupMessage reveals about the client program.
func (s *Session) IdentifyClient(c *Client) {
	name := c.Parameter("application_name")
	s.program = clientProgram{tool: slices.Contains(scriptTools, name), maybe: true, named: name != ""}
	s.commits.noWarnings = mayHideWarnings(c.startupMessage)
	s.level.start(c.startupMessage)
	words := strings.Split(string(c.startupMessage[8:]), "\x00")
	for i := 0; i+1 < len(words) && words[i] != ""; i += 2 {
		if !slices.Contains(libpqKeys, words[i]) && !strings.HasPrefix(words[i], "_pq_.") {
			s.program.maybe = false
		}
	}
}

// observe refines the guess with one frontend message.
func (p *clientProgram) observe(m message) {
	switch {
	case !p.maybe:
	case p.ended: // psql --single-transaction sends nothing after its COMMIT
		p.maybe = false
	case m.kind == 'P': // psql's \bind uses the unnamed statement
		p.maybe = p.semicolons && len(cBytes(m.body)) == 0
	case m.kind == 'Q' && !m.long:
		sql := bytes.TrimRight(m.body, spaces+"\x00")
		switch {
		case bytes.HasPrefix(sql, []byte("SET ")): // poolers and drivers send this too, with or without a semicolon
		case bytes.HasSuffix(sql, []byte(";")):
			p.semicolons = true
		default:
			p.maybe, p.ended = p.named || p.semicolons, string(sql) == "COMMIT" || string(sql) == "ROLLBACK"
		}
	}
}

// runsScript reports whether the client may ignore an error and continue. A pooler passes on its client's
// application_name with SET.
func (s *Session) runsScript() bool {
	p := s.program
	return p.tool || (p.maybe && (p.named || p.semicolons)) || slices.Contains(scriptTools, s.reported["application_name"])
}
