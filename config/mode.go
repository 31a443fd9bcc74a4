// SPDX-License-Identifier: Apache-2.0

package config

import (
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/internal/bounded"
)

// One image runs both as a member of a cluster and as a plain single server, like the Postgres image that it is built
// on (the base image). PGQUORUM_PEERS decides which. This file has that decision, and what a container reads without a
// full Config.

// Names that are needed before there is a Config, or without one.
const (
	peersVar      = "PGQUORUM_PEERS"
	secretVar     = "PGQUORUM_SECRET"
	gatewayKeyVar = "PGQUORUM_GATEWAY_KEY"
	entrypointVar = "PGQUORUM_ENTRYPOINT"
	prestartVar   = "PGQUORUM_PRESTART"
	roleVar       = "PGQUORUM_ROLE"
	envPrefix     = "PGQUORUM_"
	fileSuffix    = "_FILE"

	defaultEntrypoint = "docker-entrypoint.sh"
)

// ClusterMode reports whether this container is a member of a cluster. It is if PGQUORUM_PEERS, or its _FILE
// variable, is set and not empty, and if it is a node in place.
func ClusterMode(environ []string) bool {
	return lookupClean(environ, peersVar) != "" || lookupClean(environ, peersVar+fileSuffix) != "" || InPlace(environ)
}

// EntrypointPath is the entrypoint of the base image, and whether the user has chosen it. It does not need a valid
// Config, because other commands (bash, psql) must run regardless of the environment.
func EntrypointPath(environ []string) (name string, chosen bool) {
	if v := lookupClean(environ, entrypointVar); v != "" {
		return v, true
	}
	return defaultEntrypoint, false
}

// Prestart is the command to run before each start, for a container without a Config.
func Prestart(environ []string) string { return Setting(environ, prestartVar, bounded.ReadSettingFile) }

// Lookup returns the value of a variable; if it is there twice, the last one. Empty means unset.
func Lookup(environ []string, name string) string {
	var value string
	for _, kv := range environ {
		if k, v, ok := strings.Cut(kv, "="); ok && k == name {
			value = v
		}
	}
	return value
}

// CheckSingle checks the environment of a container without PGQUORUM_PEERS. It returns an *Error if a cluster was
// evidently meant, because three such containers would be three writable databases. The signs are PGQUORUM_SECRET, a
// role other than data, and an unknown name, which may be a mistyped PGQUORUM_PEERS. Other cluster variables have no
// effect and get a warning.
func CheckSingle(environ []string) ([]Warning, error) {
	p := &parser{vars: variables()}
	p.rejectUnknown(environ)
	for _, kv := range environ {
		name, _, _ := strings.Cut(kv, "=")
		value := strings.ToLower(lookupClean([]string{kv}, name))
		base := strings.TrimSuffix(name, fileSuffix)
		switch {
		case value == "" || base == entrypointVar || name == prestartVar || name == inPlaceVar || !slices.ContainsFunc(p.vars, func(v variable) bool { return v.name == base || v.name == name }):
		case base == secretVar:
			p.problems = append(p.problems, Problem{
				Variable: peersVar, Rule: "is not set, but " + name + " is: without it each container would be a separate database",
				Fix: "list all members, the same on every node, for example PGQUORUM_PEERS=pg1,pg2,pg3; for a single server remove " + name,
			})
		case name == roleVar && value != RoleData:
			p.problems = append(p.problems, Problem{
				Variable: peersVar, Rule: "is not set, but " + roleVar + "=" + value + " is",
				Fix: "list all members, the same on every node, for example PGQUORUM_PEERS=pg1,pg2,witness; for a single server remove " + roleVar,
			})
		case strings.HasPrefix(name, envPrefix):
			p.warn("%s has no effect without PGQUORUM_PEERS (this is a single server)", name)
		}
	}
	if len(p.problems) > 0 {
		return nil, &Error{p.problems}
	}
	return p.warnings, nil
}

// DeclaredPostgres returns the exact version of Postgres that the image declares, as the official one does, or "".
func DeclaredPostgres(environ []string) string { return Lookup(environ, "PG_VERSION") }
