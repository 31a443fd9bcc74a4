// SPDX-License-Identifier: Apache-2.0

package logfilter

import (
	"regexp"
	"slices"
	"strings"
)

// These are the errors that pgquorum itself causes in the server log, and that the Filter keeps out of it. They are
// recognised by their text, in any language of lc_messages. When in doubt, a line is not ours, and is logged.
//
// The "probe" role begins logins only to see whether pg_hba.conf rejects them. The "parking" directory has a socket
// that never answers, to which the WAL receiver is sent while its node has no upstream.

// cause is when an error is one of ours.
type cause int

const (
	never cause = iota
	always
	whileEnding     // see Options.Ending
	whileAbandoning // see Options.Abandoning
	whilePlanned    // see Options.Planned
)

// message is an error as Postgres' source has it.
type message struct {
	cause  cause
	format string
	with   string // a regular expression that must match too
}

func ownMessages(o Options) []message {
	const (
		connect   = "could not connect to the primary server: %s"
		connect18 = `streaming replication receiver "%s" ` + connect
		slotSync  = `synchronization worker "%s" ` + connect
	)
	parked := regexp.QuoteMeta(o.ParkingDir)
	return []message{
		{always, `pg_hba.conf rejects connection for host "%s", user "%s", database "%s", %s`, `^(\w{5}: )?[^0-9]*\[local\].*` + o.ProbeRole}, // not from an IP address
		{always, "terminating walreceiver process due to administrator command", ""},                                                          // SQL cannot cause it
		{always, `portal "%s" does not exist`, "the_primary_has_ended"},                                                                       // a gateway restores a failed transaction
		{always, connect, parked},
		{always, connect18, parked},
		{always, slotSync, parked},

		{whileEnding, "terminating connection due to administrator command", ""},
		{whileEnding, "terminating autovacuum process due to administrator command", ""},
		{whileEnding, `terminating background worker "%s" due to administrator command`, ""},
		{whileEnding, "terminating logical replication worker due to administrator command", ""},
		{whileEnding, "the database system is shutting down", ""},
		{whileEnding, "PID %d is not a PostgreSQL backend process", ""}, // it has exited just before pg_terminate_backend
		{whileEnding, "PID %d is not a PostgreSQL server process", ""},  // the same in older versions

		{whileAbandoning, "canceling statement due to user request", ""},
		{whileAbandoning, "connection to client lost", ""},

		{whilePlanned, "could not receive data from WAL stream: %s", ""},
		{whilePlanned, "could not send data to WAL stream: %s", ""},
		{whilePlanned, "could not send end-of-streaming message to primary: %s", ""},
		{whilePlanned, "could not receive database system identifier and timeline ID from the primary server: %s", ""},
		{whilePlanned, "could not start WAL streaming: %s", ""},
		{whilePlanned, connect, ""},
		{whilePlanned, connect18, ""},
		{whilePlanned, slotSync, ""},
	}
}

// afterLabel follows the severity in a line, whatever log_line_prefix is.
const afterLabel = ":  "

// classifier recognises lines in each language of the log.
type classifier struct {
	severities, details []string
	patterns            []pattern
}

type pattern struct {
	cause      cause
	text, with *regexp.Regexp
}

func newClassifier(o Options) (c classifier) {
	c.severities = slices.Concat(o.Translate("FATAL"), o.Translate("ERROR"), o.Translate("WARNING"))
	for _, label := range []string{"DETAIL:  ", "HINT:  ", "CONTEXT:  ", "STATEMENT:  ", "LOCATION:  %s, %s:%d\n"} {
		for _, text := range o.Translate(label) {
			word, _, _ := strings.Cut(text, ":")
			c.details = append(c.details, word+":")
		}
	}
	argument := regexp.MustCompile(`%(\d\\\$)?[sd]`)
	for _, m := range ownMessages(o) {
		for _, format := range o.Translate(m.format) {
			const sqlState = `(\w{5}: )?` // with log_error_verbosity=verbose
			if text, err := regexp.Compile("^" + sqlState + argument.ReplaceAllString(regexp.QuoteMeta(format), ".*") + "\n$"); err == nil {
				c.patterns = append(c.patterns, pattern{m.cause, text, regexp.MustCompile(m.with)}) // else the translation is not UTF-8
			}
		}
	}
	return c
}

// causeOf classifies the first line of an entry.
func (c *classifier) causeOf(line string) cause {
	// Every label counts, or a client could hide its statements by a name that goes into the prefix.
	for part := range strings.SplitAfterSeq(line, afterLabel) {
		label, found := strings.CutSuffix(part, afterLabel)
		if found && !slices.ContainsFunc(c.severities, func(s string) bool { return strings.HasSuffix(label, s) }) {
			return never
		}
	}
	_, text, _ := strings.Cut(line, afterLabel)
	for _, p := range c.patterns {
		if p.text.MatchString(text) && p.with.MatchString(text) {
			return p.cause
		}
	}
	return never
}

// continues reports whether a line belongs to the entry before it. Postgres writes an entry in one piece.
func (c *classifier) continues(line string) bool {
	head, _, _ := strings.Cut(line, afterLabel)
	return line[0] == '\t' || slices.ContainsFunc(c.details, func(label string) bool { return strings.Contains(head+":", label) })
}
