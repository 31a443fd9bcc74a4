// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"fmt"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// A standby's primary_conninfo names only a section of a libpq service file. libpq reads that file at each connection
// attempt, so pgquorum can change or cut off the upstream, the server that the standby streams from, without a reload
// and even while replay is stuck (PROTOCOL 1.8). Programs such as pg_basebackup get their login from such a file too.
// This file renders the sections, which libpq calls groups, and the session options in them.

// ConnInfo is the value of primary_conninfo. It is the same for every upstream, which the section Service of our
// service file names. TemplateConnInfo replaces it while a standby synchronises logical slots and database postgres
// does not exist.
const (
	Service          = "pgquorum"
	ConnInfo         = "service=" + Service + " dbname=postgres"
	TemplateConnInfo = "service=" + Service + " dbname=template1"
)

// SearchPath is the search_path of all our sessions. Unless it is listed, pg_temp is searched first.
const SearchPath = "pg_catalog,pg_temp"

// PlainOptions reset, for Postgres' client programs, what a database owner may have set with ALTER DATABASE (PROTOCOL
// 12.6). Every supported version knows these settings, and any role may set them.
const PlainOptions = "-c search_path=" + SearchPath + " -c role=none -c local_preload_libraries= -c statement_timeout=0 -c lock_timeout=0" +
	" -c idle_in_transaction_session_timeout=0 -c idle_session_timeout=0 -c default_transaction_read_only=off -c exit_on_error=off -c geqo=off"

// PeerOptions are those for a session on another node.
const PeerOptions = PlainOptions + " -c client_encoding=SQL_ASCII -c max_parallel_workers_per_gather=0"

// OptionsOn returns PlainOptions or PeerOptions as a major version takes them. Postgres 13 lacks one setting, and its
// libpq reads only 255 bytes of a line of a service file.
func OptionsOn(major int, options string) string {
	if pgmajors.IdleSessionTimeout.In(major) {
		return options
	}
	return strings.NewReplacer(" -c idle_session_timeout=0", "", " -c idle_in_transaction_session_timeout=0", "", " -c geqo=off", "",
		" -c max_parallel_workers_per_gather=0", "").Replace(options)
}

// maxLine is how much libpq 15 reads of one line of a service file.
const maxLine = 1000

// ServiceGroup renders a section of a libpq service file. It also pins the options that would otherwise come from the
// environment or the home directory; none is the path of a file that does not exist.
func ServiceGroup(name, none string, options [][2]string) (string, error) {
	var text strings.Builder
	text.WriteString("[" + name + "]\n")
	for _, o := range append(options, [][2]string{
		{"passfile", none}, {"gssencmode", "disable"}, {"target_session_attrs", "any"},
		{"sslrootcert", none}, {"sslcert", none}, {"sslkey", none}, {"sslcrl", none},
	}...) {
		if err := checkValue(o[0], o[1]); err != nil {
			return "", err
		}
		text.WriteString(o[0] + "=" + o[1] + "\n")
	}
	return text.String(), nil
}

// checkValue refuses values that a service file cannot hold, because it has no quotes.
func checkValue(key, v string) error {
	if strings.ContainsAny(v, "\n\r\x00") || strings.TrimSpace(v) != v {
		return fmt.Errorf("%s contains a line break, or leading or trailing whitespace", key)
	}
	if len(key)+len(v)+1 > maxLine {
		return fmt.Errorf("%s is longer than libpq reads", key)
	}
	return nil
}

// libpqSpace is what libpq treats as space. With the spaces of Unicode we would find a group where libpq finds an
// error in our own group.
const libpqSpace = " \t\n\v\f\r"

// OtherGroups returns all groups of a service file except ours.
func OtherGroups(text string) string {
	var b strings.Builder
	keep := false
	for line := range strings.Lines(text) {
		if t := strings.Trim(line, libpqSpace); strings.HasPrefix(t, "[") {
			// libpq reads the line that ends our group, and fails if that is too long.
			keep = !strings.HasPrefix(t, "["+Service+"]") && len(line) < maxLine
		}
		if keep {
			b.WriteString(strings.TrimRight(line, "\r\n") + "\n")
		}
	}
	return b.String()
}
