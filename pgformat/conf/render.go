// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// Postgres is started with a postgresql.conf that pgquorum generates outside the data directory. The last value of a
// setting wins, so the order of that file is the order of precedence: pgquorum's defaults, an include of the user's
// file, and an include of the managed file, which has the settings that failover depends on. A default that has to beat
// what initdb wrote into the user's file follows that file, and is left out if the user has chosen another value.

const header = "# Written by pgquorum. Changes here are lost.\n"

// MainParams are the parts of the generated postgresql.conf.
type MainParams struct {
	UserFile    string // the user's postgresql.conf; empty: none
	ManagedFile string
	Cert, Key   string            // our server certificate; empty: we do not configure TLS
	HostNetwork bool              // as in HBAParams
	CertInData  bool              // the data directory has a server.crt, which is where Postgres looks by default
	Feedback    bool              // hot_standby_feedback defaults to on
	Disk        uint64            // the size of the device of the WAL; zero: not known
	User        map[string]string // what the user's files, command line and ALTER SYSTEM set
	Tuned       []guc.Setting     // defaults that fit the container
	// Environment are settings that the server would have read from environment variables, which it does not get.
	Environment map[string]string
	// CommandLine are the settings in the server's arguments. They take precedence anyway, but are repeated at the end
	// of the file: otherwise Postgres would log a conflict at every reload.
	CommandLine []guc.Setting
}

// Main renders the generated postgresql.conf: our defaults, then the user's file, then the managed one.
func Main(p MainParams) string {
	var b strings.Builder
	b.WriteString(header)
	b.WriteString("\n# Defaults. Any of them may be set in the file included next, by -c or by ALTER SYSTEM.\n")
	for _, s := range slices.Concat([][2]string{
		{"listen_addresses", "*"},
		{"wal_receiver_status_interval", "1s"},
		{"wal_keep_size", megabytes(walKeepSize(p.Disk))},
		{"authentication_timeout", "5s"}, // an idle unauthenticated client holds a connection slot this long
	}, tcpDefaults) {
		b.WriteString(Line(s[0], s[1]))
	}
	if n, err := strconv.Atoi(p.User["max_connections"]); err != nil || n >= 20 { // we always use two, and a third during gateway logins
		b.WriteString(Line("superuser_reserved_connections", "5"))
	}
	if p.Feedback {
		b.WriteString(Line("hot_standby_feedback", "on"))
	}
	if p.HostNetwork { // otherwise pg_cron logs in at localhost without a password
		b.WriteString(Line("cron.use_background_workers", "on"))
	}
	b.WriteString(environmentLines(p) + tlsLines(p) + userLines(p))
	if limit := maxWALSize(p.Disk); limit != "" && (p.User["max_wal_size"] == "" || p.User["max_wal_size"] == "1GB") { // initdb writes 1GB into the user's file
		b.WriteString("\n# The volume is small. Any value but 1GB wins over this one.\n" + Line("max_wal_size", limit))
	}
	b.WriteString(tunedLines(p) + "\n# What failover depends on.\ninclude " + Quote(p.ManagedFile) + "\n" + commandLines(p))
	return b.String()
}

func environmentLines(p MainParams) (text string) {
	for _, n := range slices.Sorted(maps.Keys(p.Environment)) {
		text += Line(n, p.Environment[n])
	}
	return text
}

func userLines(p MainParams) string {
	if p.UserFile == "" {
		return ""
	}
	return "\n# Yours.\ninclude " + Quote(p.UserFile) + "\n"
}

func tunedLines(p MainParams) (text string) {
	tuned := TunedFor(p.Tuned, p.User)
	if len(tuned) > 0 {
		text = "\n# PGQUORUM_TUNE. Any value but initdb's wins over these.\n"
	}
	for _, s := range tuned {
		text += Line(s.Name, s.Value)
	}
	return text
}

func commandLines(p MainParams) (text string) {
	if len(p.CommandLine) > 0 {
		text = "\n# As on the command line.\n"
	}
	for _, s := range p.CommandLine {
		if strings.Count(s.Name, ".") < 2 { // a file cannot hold a name such as app.settings.jwt_secret
			text += Line(s.Name, s.Value)
		}
	}
	return text
}

// TunedFor returns the tuned settings that the user has not set. initdb writes its shared_buffers into the user's file.
func TunedFor(tuned []guc.Setting, user map[string]string) []guc.Setting {
	return slices.DeleteFunc(slices.Clone(tuned), func(s guc.Setting) bool {
		return user[s.Name] != "" && (s.Name != "shared_buffers" || user[s.Name] != "128MB")
	})
}

// walKeepSize is the default wal_keep_size, reduced on a small volume.
func walKeepSize(disk uint64) uint64 {
	const limit = 512 << 20
	if disk == 0 {
		return limit
	}
	return min(disk/16, limit)
}

// megabytes is the value of a setting for a number of bytes.
func megabytes(bytes uint64) string { return strconv.FormatUint(bytes>>20, 10) + "MB" }

// maxWALSize is max_wal_size for a small volume, a tenth of its size, or "" for the default of 1 GB. Postgres recycles
// that much WAL, and frees none of it in read-only mode (PROTOCOL 12.11).
func maxWALSize(disk uint64) string {
	const least = 80 // five segments of the usual size
	if mb := disk / 10 >> 20; disk != 0 && mb < 1024 {
		return strconv.FormatUint(max(mb, least), 10) + "MB"
	}
	return ""
}

// tlsLines turns TLS on, unless the user has decided about it (PROTOCOL 12.2.c). A user who names a certificate but
// does not set `ssl` wants that certificate. One who sets `ssl=on` and has no certificate gets ours.
func tlsLines(p MainParams) string {
	if v, set := p.User["ssl"]; (set && (!guc.On(v) || p.CertInData)) || p.Cert == "" {
		return ""
	}
	_, cert := p.User["ssl_cert_file"]
	_, key := p.User["ssl_key_file"]
	if cert || key {
		return Line("ssl", "on")
	}
	return Line("ssl", "on") + Line("ssl_cert_file", p.Cert) + Line("ssl_key_file", p.Key)
}
