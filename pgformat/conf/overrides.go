// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// Some values suit a single server, but would stop replication or pgquorum's own logins. Refusing to start would turn
// them into an outage, so this file computes overrides, which leave the user's files as they are:
//
//   - Corrections replace values that cannot work at all.
//   - Limits are settings such as max_connections, which a standby needs at least as high as its primary. pg_control
//     tells the primary's values, and a start in recovery raises the standby's to them.

// Correction overrides a user's setting with which a cluster cannot work (PROTOCOL 12.2.e). It goes at the end of the
// command line, which has the highest precedence.
type Correction struct {
	guc.Setting
	Why string
}

const (
	// minConnections is Postgres' default for WAL senders and slots, and enough connections for our sessions and a
	// repair.
	minConnections = 10
	// shortestTimeout is how long a busy standby or primary may take to reply. A lower value is usually seconds without
	// the unit.
	shortestTimeout = 500 * time.Millisecond
)

// Corrections returns the overrides that the user's settings need. socketDir is the fallback for a server that would
// have no usable unix socket.
func Corrections(user map[string]string, socketDir string) (out []Correction) {
	correct := func(name, value, why string) {
		out = append(out, Correction{guc.Setting{Name: name, Value: value}, why})
	}
	for _, name := range []string{"max_wal_senders", "max_replication_slots"} {
		if n, ok := guc.Int(user[name]); ok && n < minConnections {
			correct(name, strconv.Itoa(minWALSenders), "standbys, clones and backups need more")
		}
	}
	if n, ok := guc.Int(user["max_connections"]); ok && n < minConnections {
		correct("max_connections", strconv.Itoa(minConnections), "a failover and a repair need several connections")
	}
	for _, name := range []string{"wal_sender_timeout", "wal_receiver_timeout"} {
		if d, ok := guc.Duration(user[name], time.Millisecond); ok && d > 0 && d < shortestTimeout {
			correct(name, "5s", "replication would disconnect repeatedly; a number without a unit is milliseconds")
		}
	}
	if d, ok := guc.Duration(user["transaction_timeout"], time.Millisecond); ok && d > 0 && d < shortestTimeout {
		correct("transaction_timeout", "5s", "it also limits every login; a number without a unit is milliseconds")
	}
	for _, name := range []string{"pre_auth_delay", "post_auth_delay"} {
		if d, ok := guc.Duration(user[name], time.Second); ok && d > 0 {
			correct(name, "0", "the logins of pgquorum and of standbys would time out")
		}
	}
	if guc.On(user["db_user_namespace"]) {
		correct("db_user_namespace", "off", "the roles of the cluster could not log in")
	}
	if v := user["ssl_max_protocol_version"]; strings.EqualFold(v, "TLSv1") || strings.EqualFold(v, "TLSv1.1") {
		correct("ssl_max_protocol_version", "TLSv1.2", "standbys accept no older version")
	}
	return append(out, socketCorrections(user, socketDir)...)
}

// socketCorrections are the overrides that pgquorum's own sessions need.
func socketCorrections(user map[string]string, socketDir string) (out []Correction) {
	const why = "pgquorum logs in through the first socket, which has to be a file that it may write"
	if list, set := user["unix_socket_directories"]; set {
		if usable := socketFirst(list, socketDir); usable != list {
			out = append(out, Correction{guc.Setting{Name: "unix_socket_directories", Value: usable}, why})
		}
	}
	if mode, ok := guc.Int(user["unix_socket_permissions"]); ok && mode&0o200 == 0 {
		out = append(out, Correction{guc.Setting{Name: "unix_socket_permissions", Value: fmt.Sprintf("%#o", mode|0o700)}, why})
	}
	return out
}

// socketFirst returns a value of unix_socket_directories that begins with an absolute path: postmaster.pid names only
// the first entry.
func socketFirst(list, otherwise string) string {
	dirs := strings.FieldsFunc(strings.TrimSpace(list), func(r rune) bool { return r == ',' })
	switch i := slices.IndexFunc(dirs, func(dir string) bool { return filepath.IsAbs(strings.Trim(dir, "\t \"")) }); {
	case i == 0:
		return list
	case i > 0:
		return strings.Join(slices.Concat(dirs[i:], dirs[:i]), ",")
	}
	return strings.Join(append([]string{otherwise}, dirs...), ",")
}

// InitArgs returns extra arguments for the temporary server of the first initialisation, which reads the user's files
// and not ours.
func InitArgs(user map[string]string) []string {
	args := []string{"-c", "synchronous_standby_names="} // it has no standby, so a commit would wait for ever
	for _, c := range Corrections(user, DefaultSocketDir) {
		args = append(args, "-c", c.Name+"="+c.Value)
	}
	return args
}

// DefaultSocketDir is where the clients of the base image look for a server.
const DefaultSocketDir = "/var/run/postgresql"

// limits are user settings that may be too low for a cluster. They are never removed from a file; the managed file
// overrides a value that is too low.
var limits = map[string]struct{ preset, least int }{ // preset: Postgres' default; least: what any cluster needs
	"max_connections":           {100, 0},
	"max_worker_processes":      {8, 0},
	"max_wal_senders":           {10, minWALSenders},
	"max_replication_slots":     {10, minWALSenders},
	"max_prepared_transactions": {0, 0},
	MaxLocks:                    {}, // see presetLimit
}

// MaxLocks is the limit whose default and capacity depend on the version.
const MaxLocks = "max_locks_per_transaction"

func presetLimit(major int, name string) int {
	if name == MaxLocks {
		return pgmajors.Nearest(major).Locks
	}
	return limits[name].preset
}

// LimitOn is the value that a primary of a major version takes for a limit that postgresql.conf sets to value, or that
// is not set.
func LimitOn(major int, name, value string) int {
	return max(LimitAlone(major, name, value), limits[name].least)
}

// LimitAlone is LimitOn for a server that has no standbys of ours.
func LimitAlone(major int, name, value string) int {
	if n, ok := guc.Int(value); ok {
		return n
	}
	return presetLimit(major, name)
}

// minWALSenders is enough for the eight standbys of the largest cluster, plus clones and backups. Do not raise it: a
// higher value on the primary pauses replay on standbys whose release predates PROTOCOL 12.3.
const minWALSenders = 14

// NeededLimits returns the limits for a start in recovery, given those in the control file, and the user's settings and the
// limits of the last start. If those were too low, none of them is lowered: replay begins again at a restartpoint, and
// may pass WAL that needs them (PROTOCOL 12.3).
func NeededLimits(major int, user map[string]string, last, control map[string]int) map[string]int {
	highest, tooLow := maps.Clone(control), false
	for name, had := range last {
		highest[name] = max(control[name], had)
		tooLow = tooLow || control[name] > max(had, LimitOn(major, name, user[name]))
	}
	if tooLow {
		return highest
	}
	return control
}

// RaisedLimits returns the limits that the user has set below what recovery needs (PROTOCOL 12.3). They go on the
// command line, because the user's command line and ALTER SYSTEM override the managed file.
func RaisedLimits(user map[string]string, need map[string]int) (out []guc.Setting) {
	for _, n := range slices.Sorted(maps.Keys(need)) {
		if v, ok := guc.Int(user[n]); ok && v < need[n] {
			out = append(out, guc.Setting{Name: n, Value: strconv.Itoa(need[n])})
		}
	}
	return out
}
