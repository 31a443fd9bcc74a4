// SPDX-License-Identifier: Apache-2.0

package upstream

import (
	"slices"
	"strings"
)

// A standby's WAL receiver connects through libpq, which takes defaults from the postmaster's environment. Only
// pgquorum's service file may decide where it connects, or a node could go on streaming from a primary that it has
// promised to leave. So the user's variables for libpq are removed (PROTOCOL 1.8).

// titleSpace is how many bytes of environment a postmaster needs at least. Postgres writes process titles over its
// arguments and environment. If a title is cut off before its host, a session could look like an auxiliary process.
const titleSpace = 1024

// serverReads are variables of libpq that the server itself reads as settings. Settings turns them into settings.
var serverReads = map[string]string{"PGPORT": "port", "PGDATESTYLE": "datestyle", "PGCLIENTENCODING": "client_encoding"}

// Env is the environment for a postmaster: env without the variables that control libpq, and with PGSERVICEFILE.
// PGDATA and other names that libpq does not read stay.
func Env(env []string, serviceFile string) []string {
	var out []string
	size := 0
	for _, kv := range env {
		name, _, _ := strings.Cut(kv, "=")
		if isLibpq(name) || name == titlePad {
			continue
		}
		out = append(out, kv)
		size += len(kv) + 1
	}
	out = append(out, "PGSERVICEFILE="+serviceFile)
	if size < titleSpace {
		out = append(out, titlePad+"="+strings.Repeat("-", titleSpace-size))
	}
	return out
}

// titlePad is a variable that only takes up space; see titleSpace.
const titlePad = "PGQUORUM_TITLE_SPACE"

// Settings are the settings that a postmaster would have read from the variables that Env removes.
func Settings(env []string) map[string]string {
	out := map[string]string{}
	for _, kv := range env {
		name, v, _ := strings.Cut(kv, "=")
		if s, ok := serverReads[name]; ok && v != "" {
			out[s] = v
		}
	}
	return out
}

// isLibpq treats every name that begins with PG as a variable of libpq, because a newer libpq may read names that we do
// not know. But only one of its names has an underscore: PGBACKREST_STANZA and its like are for other programs.
func isLibpq(name string) bool {
	if strings.Contains(name, "_") {
		return name == "PGCONNECT_TIMEOUT"
	}
	return strings.HasPrefix(name, "PG") && !slices.Contains([]string{"PG", "PGDATA", "PGTZ", "PGCTLTIMEOUT"}, name)
}
