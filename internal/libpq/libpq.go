// SPDX-License-Identifier: Apache-2.0

package libpq

import (
	"os"
	"slices"
	"strings"
)

// Unset removes libpq's variables from this process's environment, of which env is a copy; child processes get theirs
// from the copy. pgx reads the variables at every connect, and no connection string overrides PGSERVICE.
func Unset(env []string) {
	for _, kv := range env {
		if name, _, _ := strings.Cut(kv, "="); (strings.HasPrefix(name, "PG") && !strings.Contains(name, "_")) || name == "PGCONNECT_TIMEOUT" {
			_ = os.Unsetenv(name) // it cannot fail on Linux
		}
	}
}

// restrictiveVars make libpq reject a server, or connect to another one, regardless of PGHOST.
var restrictiveVars = []string{
	"PGCHANNELBINDING", "PGGSSENCMODE", "PGMAXPROTOCOLVERSION", "PGMINPROTOCOLVERSION", "PGREQUIREAUTH", "PGREQUIREPEER", "PGREQUIRESSL", "PGSERVICE",
	"PGTARGETSESSIONATTRS",
}

// ForSocket is the environment for the user's programs that we point at this node's unix socket, such as init scripts.
// It leaves out what such a connection cannot satisfy. Variables such as PGOPTIONS and PGUSER stay: the user may have
// set them for these programs.
func ForSocket(env []string) []string {
	return slices.DeleteFunc(slices.Clone(env), func(kv string) bool {
		name, value, _ := strings.Cut(kv, "=")
		switch name { // libpq ignores TLS on a socket, but first checks these against sslmode
		case "PGSSLCERTMODE", "PGSSLNEGOTIATION":
			return true
		case "PGSSLROOTCERT":
			return value == "system"
		case "PGSSLMODE": // drivers have modes of their own, such as no-verify
			return !slices.Contains([]string{"disable", "allow", "prefer", "require", "verify-ca", "verify-full"}, value)
		}
		return slices.Contains(restrictiveVars, name)
	})
}
