// SPDX-License-Identifier: Apache-2.0

package config

import (
	"slices"
	"strings"
)

// InitEnv is the environment for the first initialisation by the base image: the variables as the user gave them.
// Those given by a _FILE variable are replaced by the content of the file, because only root may be able to read it.
func (c Config) InitEnv(environ []string, home string) []string {
	resolved := map[string]string{
		"POSTGRES_PASSWORD": c.Postgres.Password.Reveal(), "POSTGRES_USER": c.Postgres.User,
		"POSTGRES_DB": c.Postgres.DB, "POSTGRES_INITDB_ARGS": c.Postgres.InitdbArgs,
	}
	out := make([]string, 0, len(environ)+1)
	for _, kv := range environ {
		name, _, _ := strings.Cut(kv, "=")
		_, twin := resolved[strings.TrimSuffix(name, fileSuffix)]
		if ours(name) || c.opensBackups(name) || name == "HOME" || (twin && strings.HasSuffix(name, fileSuffix)) {
			continue
		}
		out = append(out, kv)
	}
	for _, name := range []string{"POSTGRES_PASSWORD", "POSTGRES_USER", "POSTGRES_DB", "POSTGRES_INITDB_ARGS"} {
		if c.resolved[name] && resolved[name] != "" {
			out = append(out, name+"="+resolved[name])
		}
	}
	return append(out, "HOME="+home)
}

// FromFiles replaces the base image's _FILE variables by what is in the files, as its entrypoint does.
func FromFiles(environ []string, readFile func(string) ([]byte, error)) ([]string, error) {
	p := &parser{readFile: readFile, set: map[string]string{}}
	p.cfg.resolved = map[string]bool{}
	for _, v := range variables() {
		if v.twin && !ours(v.name) {
			p.vars = append(p.vars, v)
		}
	}
	p.gather(environ)
	if len(p.problems) > 0 {
		return nil, &Error{p.problems}
	}
	out := slices.DeleteFunc(slices.Clone(environ), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		return slices.ContainsFunc(p.vars, func(v variable) bool { return name == v.name || name == v.name+fileSuffix })
	})
	for _, v := range p.vars {
		if value := p.set[v.name]; value != "" {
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
		return ours(name)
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

func ours(name string) bool { return strings.HasPrefix(name, prefix) && !serviceLink.MatchString(name) }
