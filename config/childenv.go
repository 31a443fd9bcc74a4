// SPDX-License-Identifier: Apache-2.0

package config

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// InitEnv is the environment for the first initialisation by the base image. Its variables have the values that we read: cleaned,
// and from the file if a _FILE variable names one, because only root may be able to read it.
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
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if values[name] != "" && (c.resolved[name] || Lookup(environ, name) != "") {
			out = append(out, name+"="+values[name])
		}
	}
	return append(out, "HOME="+home)
}

// FromFiles replaces the base image's _FILE variables by what is in the files, as its entrypoint does.
func FromFiles(environ []string, readFile func(string) ([]byte, error)) ([]string, error) {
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

// ClientEnv is the environment for a client of Postgres, without our variables, the password for the first start, and the key of the bucket.
// It runs as the user of Postgres, so a superuser can read it.
func ClientEnv(environ []string) []string {
	return slices.DeleteFunc(ServerEnv(environ), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		return strings.HasPrefix(name, "POSTGRES_PASSWORD") || slices.Contains(backupSecrets, name)
	})
}

func isOwnVariable(name string) bool {
	return strings.HasPrefix(name, envPrefix) && !serviceLink.MatchString(name)
}
