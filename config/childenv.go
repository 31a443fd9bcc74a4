// SPDX-License-Identifier: Apache-2.0

package config

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// The container's environment has secrets that give control of the whole cluster and its backups. A superuser of one
// database server must not get them, so PID 1 passes a filtered environment to each program that it starts. The base
// image is the Postgres image to which pgquorum was added, and NAME_FILE is its way to give a variable in a file.

// InitEnv returns the environment for the base image's first initialisation. Values are cleaned, and _FILE variables
// are resolved, because the files may be readable by root only.
func (c Config) InitEnv(environ []string, home string) []string {
	pg := c.Postgres
	values := map[string]string{
		passwordVar: pg.Password.Reveal(), "POSTGRES_USER": pg.User, "POSTGRES_DB": pg.DB, "POSTGRES_INITDB_ARGS": pg.InitdbArgs,
		"POSTGRES_INITDB_WALDIR": pg.InitdbWALDir, "POSTGRES_HOST_AUTH_METHOD": pg.HostAuthMethod, "PGDATA": pg.DataDir, "PGPORT": "",
	}
	if pg.Port != 0 {
		values["PGPORT"] = strconv.Itoa(pg.Port)
	}
	out := slices.DeleteFunc(slices.Clone(environ), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		_, read := values[strings.TrimSuffix(name, fileSuffix)]
		return isOwnVariable(name) || c.isBackupCredential(name) || name == "HOME" || read
	})
	// Only what the user has set is passed on, so that the base image applies its own defaults.
	for _, name := range slices.Sorted(maps.Keys(values)) {
		// resolved has the variables that were given in a file.
		if values[name] != "" && (c.resolved[name] || Lookup(environ, name) != "") {
			out = append(out, name+"="+values[name])
		}
	}
	return append(out, "HOME="+home)
}

// ResolveFileVariables replaces the base image's _FILE variables by what is in the files, as its entrypoint does.
func ResolveFileVariables(environ []string, readFile func(string) ([]byte, error)) ([]string, error) {
	// With single, values are taken byte for byte, without the cleaning of quotes and white space.
	p := &parser{readFile: readFile, values: map[string]string{}, single: true}
	p.cfg.resolved = map[string]bool{}
	for _, v := range variables() {
		if v.allowsFile && !isOwnVariable(v.name) {
			p.vars = append(p.vars, v)
		}
	}
	p.readEnvironment(environ)
	if len(p.problems) > 0 {
		return nil, &Error{p.problems}
	}
	out := slices.DeleteFunc(slices.Clone(environ), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		return slices.ContainsFunc(p.vars, func(v variable) bool { return name == v.name || name == v.name+fileSuffix })
	})
	for _, v := range p.vars {
		if value := p.values[v.name]; value != "" {
			out = append(out, v.name+"="+value)
		}
	}
	return out, nil
}

// ServerEnv is the environment without our own variables, because every superuser of Postgres can read the
// environment of its processes.
func ServerEnv(environ []string) []string {
	return slices.DeleteFunc(slices.Clone(environ), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		return isOwnVariable(name)
	})
}

// ClientEnv returns the environment for psql and other clients, without our variables, POSTGRES_PASSWORD and the S3
// credentials. They run as the postgres user, so a superuser can read their environment.
func ClientEnv(environ []string) []string {
	return slices.DeleteFunc(ServerEnv(environ), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		return strings.HasPrefix(name, "POSTGRES_PASSWORD") || slices.Contains(backupSecrets, name)
	})
}

// isOwnVariable reports whether a variable is pgquorum's. Kubernetes sets some with the same prefix, which are not.
func isOwnVariable(name string) bool {
	return strings.HasPrefix(name, envPrefix) && !serviceLink.MatchString(name)
}
