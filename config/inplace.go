// SPDX-License-Identifier: Apache-2.0

package config

import (
	"cmp"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
)

// A node in place is the only member of its cluster, in the user's own service (PROTOCOL 27). Nothing links to it, so it
// needs neither peers nor a secret. A mistake in its variables must not keep Postgres from running.

const inPlaceVar = "PGQUORUM_IN_PLACE"

// InPlace reports whether this container is a node in place.
func InPlace(environ []string) bool {
	on, _ := parseBool(lookupClean(environ, inPlaceVar)) // Parse and CheckSingle report any other text
	return on
}

// Pasted reports whether the container is that of a file from init --print, whose user has a manager, and no directory.
func Pasted(environ []string) bool { return lookupClean(environ, "PGQUORUM_PASTED") != "" }

// unsharedSecret stands in for PGQUORUM_SECRET. It stays the same when the settings are read again.
var unsharedSecret = sync.OnceValue(func() Secret { return Secret(rand.Text() + rand.Text()) })

// applyInPlace sets what follows from PGQUORUM_IN_PLACE.
func (p *parser) applyInPlace() {
	c := &p.cfg
	if !c.InPlace {
		return
	}
	for name, isUsed := range map[string]bool{
		peersVar: len(c.Peers) > 0, roleVar: c.Role != RoleData, "PGQUORUM_STATE_DIR": c.StateDir != "", "PGQUORUM_ADOPT": c.Adopt,
		"PGQUORUM_ADOPT_FROM": c.AdoptFrom != "", "PGQUORUM_GATEWAY_PORT": c.GatewayPort != 0, "PGQUORUM_TUNNEL": c.Tunnel,
		"PGQUORUM_SHARE_SOCKETS": c.ShareSockets,
	} {
		if isUsed {
			p.fail(name, "remove it, or repeat init with --nodes 3 or --hosts", "is for several nodes, and %s is on", inPlaceVar)
		}
	}
	slices.SortStableFunc(p.problems, func(a, b Problem) int { return strings.Compare(a.Variable, b.Variable) })
	c.Node = string(cluster.NameOf(cmp.Or(c.Node, "db1")))
	if !cluster.NodeName(c.Node).Valid() {
		p.fail(nodeVar, "", "%s", cluster.NodeNameRule)
	}
	c.Self = Peer{Name: cluster.NodeName(c.Node), Host: "localhost", Port: c.RaftPort}
	c.Members, c.Advertise = []Peer{c.Self}, c.Self.Host
	c.Secret, c.ReplicationTLS, c.StandbyFeedback = unsharedSecret(), false, false
	if p.values["PGQUORUM_API_PORT"] == "" {
		c.APIPort = 0
	}
}

// ParseValid is Parse without the variables that are wrong, for a node in place that has to report them.
func ParseValid(environ []string, readFile func(string) ([]byte, error)) (Config, error) {
	for {
		cfg, _, err := Parse(environ, nil, "", readFile)
		bad, isBad := errors.AsType[*Error](err)
		if !isBad {
			return cfg, err
		}
		valid := slices.DeleteFunc(slices.Clone(environ), func(kv string) bool {
			name, _, _ := strings.Cut(strings.TrimPrefix(kv, composePrefix), "=")
			return slices.ContainsFunc(bad.Problems, func(p Problem) bool {
				return strings.TrimSuffix(p.Variable, fileSuffix) == strings.TrimSuffix(name, fileSuffix)
			})
		})
		if len(valid) == len(environ) {
			return cfg, err
		}
		environ = valid
	}
}

// HasSecrets reports whether an environment has a value that the users of Postgres must not read.
func HasSecrets(environ []string) bool {
	return slices.ContainsFunc(variables(), func(v variable) bool { return v.secret && Lookup(environ, v.name) != "" })
}

// PlainEnv returns the environment of a server that runs without its node. The keys of S3 stay unless they are ours,
// because the user's own archive_command may need them.
func PlainEnv(environ []string) []string {
	hasBucket := slices.ContainsFunc(environ, func(kv string) bool {
		return (strings.Contains(kv, envPrefix) && strings.Contains(kv, "s3://")) || strings.HasPrefix(kv, "PGQUORUM_BACKUP"+fileSuffix+"=")
	})
	if hasBucket {
		return ClientEnv(environ)
	}
	return slices.DeleteFunc(ServerEnv(environ), func(kv string) bool { return strings.HasPrefix(kv, passwordVar) })
}

// ReadPrivateFiles puts the content of our _FILE variables in their place, unless stays says that the node can read the
// file itself. Parse reports one that nobody can read.
func ReadPrivateFiles(environ []string, stays func(path string) bool, readFile func(string) ([]byte, error)) []string {
	out := slices.Clone(environ)
	for _, v := range variables() {
		path := lookupClean(environ, v.name+fileSuffix)
		isOurs := isOwnVariable(v.name) || slices.Contains(backupSecrets, v.name)
		if !isOurs || !v.allowsFile || path == "" || Lookup(environ, v.name) != "" || stays(path) {
			continue
		}
		if value := SecretSetting(environ, v.name, readFile); value != "" {
			out = append(slices.DeleteFunc(out, func(kv string) bool { return strings.HasPrefix(kv, v.name+fileSuffix+"=") }), v.name+"="+value)
		}
	}
	return out
}
