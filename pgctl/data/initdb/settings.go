// SPDX-License-Identifier: Apache-2.0

package initdb

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/internal/proc"
)

// settings are the POSTGRES_* variables of the official image.
type settings struct {
	password, user, db, args, walDir, method string
}

const (
	trust          = "trust"
	noInstructions = "--no-instructions"
)

// errNoPassword begins with the official image's sentence, because tools match on it.
var errNoPassword = errors.New("Database is uninitialized and superuser password is not specified.\n" + //nolint:staticcheck // see above
	"  Set POSTGRES_PASSWORD, or POSTGRES_PASSWORD_FILE to the name of a file with the password.\n" +
	"  POSTGRES_HOST_AUTH_METHOD=trust lets everybody in without one, which is for tests only")

const trustWarning = `WARNING: POSTGRES_HOST_AUTH_METHOD has been set to "trust": whoever can reach this server's port is its superuser,
         without a password. Every other container of this machine usually can.
`

func readSettings(env []string) (settings, error) {
	s := settings{
		password: proc.Getenv(env, "POSTGRES_PASSWORD"), user: cmp.Or(proc.Getenv(env, "POSTGRES_USER"), "postgres"),
		args: proc.Getenv(env, "POSTGRES_INITDB_ARGS"), walDir: proc.Getenv(env, "POSTGRES_INITDB_WALDIR"),
		method: proc.Getenv(env, "POSTGRES_HOST_AUTH_METHOD"),
	}
	s.db = cmp.Or(proc.Getenv(env, "POSTGRES_DB"), s.user)
	if s.password == "" && s.method != trust {
		return s, errNoPassword
	}
	return s, nil
}

// initdbArgs returns the arguments of a shell that runs initdb: POSTGRES_INITDB_ARGS is shell syntax and may contain
// quotes. passwordFile is empty if there is no password.
func (s settings) initdbArgs(program, passwordFile string) []string {
	line := []string{"-c", `exec "$0" "$@" ` + s.args, program, "--username=" + s.user, noInstructions}
	if passwordFile != "" {
		line = append(line, "--pwfile="+passwordFile)
	}
	if s.walDir != "" {
		line = append(line, "--waldir="+s.walDir)
	}
	return line
}

// hbaRule returns the pg_hba.conf rule for remote clients.
func (s settings) hbaRule(encryption string) string {
	comment := ""
	if s.method == trust {
		comment = "# POSTGRES_HOST_AUTH_METHOD=trust: everybody is let in without a password\n"
	}
	return "\n" + comment + "host all all all " + cmp.Or(s.method, encryption) + "\n"
}

// WithoutPasswords returns env without the variables that carry the superuser's password.
func WithoutPasswords(env []string) []string {
	return without(env, "POSTGRES_PASSWORD", "POSTGRES_PASSWORD_FILE", "PGPASSWORD")
}

func without(env []string, names ...string) []string {
	return slices.DeleteFunc(slices.Clone(env), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		return slices.Contains(names, name)
	})
}

// envForScripts is the environment of psql and the init scripts: that of the official image, plus PGHOST and PGPORT, in
// case the socket is not in the default location.
func (s settings) envForScripts(env []string, dataDir, socket, port string) []string {
	env = without(env, "PGHOST", "PGHOSTADDR", "PGPORT", "PGUSER", "PGDATABASE", "PGSERVICE", "POSTGRES_USER", "POSTGRES_DB", "PGDATA")
	if proc.Getenv(env, "PGPASSWORD") == "" {
		env = append(without(env, "PGPASSWORD"), "PGPASSWORD="+s.password)
	}
	return append(env, "POSTGRES_USER="+s.user, "POSTGRES_DB="+s.db, "PGDATA="+dataDir, "PGHOST="+socket, "PGPORT="+port)
}
