// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/guc"
)

// NobodyName is the only standby in synchronous_standby_names of a node that is not the primary. No standby has this
// name, so if such a node took writes, it could not acknowledge them (PROTOCOL 3.1.e).
const NobodyName = "pgquorum_nobody"

// limits are user settings that may be too low for a cluster. They are never removed from a file; the managed file
// overrides a value that is too low.
var limits = map[string]struct{ preset, least int }{ // preset: Postgres' default
	"max_connections":           {100, 0},
	"max_worker_processes":      {8, 0},
	"max_wal_senders":           {10, minWALSenders},
	"max_replication_slots":     {10, minWALSenders},
	"max_prepared_transactions": {0, 0},
	"max_locks_per_transaction": {64, 0},
}

// minWALSenders is enough for the eight standbys of the largest cluster, plus clones and backups. Do not raise it: a
// higher value on the primary pauses replay on standbys whose release predates PROTOCOL 12.3.
const minWALSenders = 14

// Raised returns the limits that the user has set below what recovery needs (PROTOCOL 12.3). They go on the command
// line, because the user's command line and ALTER SYSTEM override the managed file.
func Raised(user map[string]string, need map[string]int) (out []guc.Setting) {
	for _, n := range slices.Sorted(maps.Keys(need)) {
		if v, ok := guc.Int(user[n]); ok && v < need[n] {
			out = append(out, guc.Setting{Name: n, Value: strconv.Itoa(need[n])})
		}
	}
	return out
}

// Barred describes a user setting that keeps the other nodes from connecting, now or after the next restart, with the
// remedy; it returns "" if there is none (PROTOCOL 12.2.d). started are the running server's settings, and peers the
// other nodes' addresses.
func Barred(user, started map[string]string, replTLS bool, peers []netip.Addr) string {
	const harm, wayOut = "keeps the other nodes from this Postgres", "Remove it from postgresql.conf or the command line, or by ALTER SYSTEM RESET"
	if v, set := user["ssl"]; set && replTLS && !guc.On(v) {
		return fmt.Sprintf("the setting ssl = %.10s %s, because replication uses TLS. %s", v, harm, wayOut)
	}
	if !slices.ContainsFunc(peers, func(a netip.Addr) bool { return !a.IsLoopback() }) {
		return ""
	}
	if onlyLoopback(user) {
		return fmt.Sprintf("the setting listen_addresses = '%.60s' %s. %s", user["listen_addresses"], harm, wayOut)
	}
	if onlyLoopback(started) {
		return fmt.Sprintf("the former setting listen_addresses = '%.60s' still %s. Restart this container", started["listen_addresses"], harm)
	}
	return ""
}

// onlyLoopback reports whether a server with these settings cannot be reached from another machine or container.
func onlyLoopback(settings map[string]string) bool {
	list, set := settings["listen_addresses"]
	for host := range strings.SplitSeq(list, ",") {
		host = strings.Trim(host, "\t \"")
		if a, _ := netip.ParseAddr(host); host != "" && !strings.EqualFold(host, "localhost") && !a.IsLoopback() {
			return false
		}
	}
	return set
}

// SyncNames renders synchronous_standby_names. No names and k = 0 give the empty string, that is, asynchronous
// replication (PROTOCOL 3.1.e). Anything else must be a valid quorum.
func SyncNames(names []string, k int) (string, error) {
	if k == 0 && len(names) == 0 {
		return "", nil
	}
	if k < 1 || k > len(names) {
		return "", fmt.Errorf("render synchronous_standby_names: %d of %d names", k, len(names))
	}
	quoted := make([]string, len(names))
	for i, n := range names {
		if n == "" || len(n) > 63 || strings.ContainsAny(n, "\n\r\x00") {
			return "", fmt.Errorf("render synchronous_standby_names: bad name %q", n)
		}
		quoted[i] = `"` + strings.ReplaceAll(n, `"`, `""`) + `"`
	}
	return fmt.Sprintf("ANY %d (%s)", k, strings.Join(quoted, ", ")), nil
}
