// SPDX-License-Identifier: Apache-2.0

package config

import (
	"cmp"
	"fmt"
	"slices"
)

// A cluster has secrets of different power, so each must be hard to guess and differ from the others. PGQUORUM_SECRET
// lets a node join, and PGQUORUM_SECRET_ALSO is a second one that is accepted too. The gateway key only lets a proxy
// ask the nodes what it needs to route clients, and the API token authorizes commands over HTTP.
//
// parser.values has a secret as it was cleaned of stray quotes and white space, and parser.verbatim as it was written.
// What is wrong only with the cleaned form is a warning, because a cluster of version 0.1.0 may run with that secret.

const (
	minSecret     = 32
	minDistinct   = 10
	secretAlsoVar = "PGQUORUM_SECRET_ALSO"
	apiTokenVar   = "PGQUORUM_API_TOKEN"
)

// Verbatim holds the secrets byte for byte, with any quotes, carriage return or byte order mark. Version 0.1.0 reads
// them that way, so its nodes, gateways and clients know no other form. A field is empty if it would equal that of
// Config.
type Verbatim struct{ Secret, SecretAlso, GatewayKey, APIToken Secret }

// verbatimSecret returns the uncleaned form of a secret, or "" if cleaning changed nothing.
func (p *parser) verbatimSecret(name string) Secret {
	if p.verbatim[name] == p.values[name] {
		return ""
	}
	return Secret(p.verbatim[name])
}

// isReused reports whether a secret has the same value as one of the others. Values that are equal only after cleaning
// get a warning, because an existing cluster may use them.
func (p *parser) isReused(name string, others ...string) bool {
	for _, other := range others {
		if p.verbatim[name] == p.verbatim[other] {
			return true
		}
		if p.values[name] == p.values[other] {
			p.warn("%s is the value of %s too: generate a different one", name, other)
		}
	}
	return false
}

// requireStrong rejects a guessable secret. The certificate that a node presents to any client allows an offline
// brute-force attack.
func (p *parser) requireStrong(name string, secret Secret) {
	const shared = "is too easy to guess: POSTGRES_PASSWORD is the same, and applications know that"
	why, verbatim, password := secretWeakness(secret), Secret(p.verbatim[name]), p.cfg.Postgres.Password
	if why == "" && secret.Reveal() == (variable{}).clean(password.Reveal()) {
		why = shared
	}
	switch {
	case verbatim == password:
		p.failWeak(name, cmp.Or(why, shared))
	case why == "":
	case secretWeakness(verbatim) == "": // an existing cluster may use it
		p.warn("%s %s (docs/guides/security.md#rotate-secrets says how to change it)", name, why)
	default:
		p.failWeak(name, why)
	}
}

func (p *parser) failWeak(name, why string) {
	p.fail(name, secretFix(name), "%s", why)
	p.problems[len(p.problems)-1].weak = true
}

// secretWeakness returns why a secret is easy to guess, or "".
func secretWeakness(secret Secret) string {
	text := []rune(secret.Reveal())
	distinct := slices.Clone(text)
	slices.Sort(distinct)
	half := len(text) / 2
	switch n := len(slices.Compact(distinct)); {
	case len(text) < minSecret:
		return fmt.Sprintf("is too short: %d characters, at least %d are needed", len(text), minSecret)
	case n < minDistinct:
		return fmt.Sprintf("is too easy to guess: only %d different characters, at least %d are needed", n, minDistinct)
	case slices.Equal(text[:half], text[len(text)-half:]):
		return "is too easy to guess: its second half repeats the first"
	}
	return ""
}

// secretFix shows how to generate a secret with a program that every machine has.
func secretFix(name string) string {
	return "generate one with\n    openssl rand -hex 32\n  or\n    head -c 32 /dev/urandom | base64\n" +
		"  and give the same to every node (" + name + ", or " + name + "_FILE with the name of a file)"
}

func (p *parser) validateSecret() {
	const name, also = secretVar, secretAlsoVar
	if p.cfg.Secret.Empty() {
		if p.hasProblem(name) {
			return
		}
		fix := secretFix(name)
		if !p.cfg.GatewayKey.Empty() {
			fix += "\n  or, if this container is to be a gateway, start it with the command\n    pgquorum gateway"
		}
		p.fail(name, fix, "is missing; the nodes need it to authenticate each other")
		return
	}
	p.requireStrong(name, p.cfg.Secret)
	switch {
	case p.cfg.SecretAlso.Empty():
	case p.verbatim[also] == p.verbatim[name]: // to 0.1.0, two spellings are two secrets
		p.fail(also, "leave it unset, or give it the other one", "is PGQUORUM_SECRET's value too")
	default:
		p.requireStrong(also, p.cfg.SecretAlso)
	}
}

// validateGatewayKey checks the key of the gateways, if there is one.
func (p *parser) validateGatewayKey() {
	switch {
	case p.cfg.GatewayKey.Empty():
		if p.cfg.GatewayPort != 0 && !p.hasProblem(gatewayKeyVar) {
			p.fail(gatewayKeyVar, "generate one with\n    openssl rand -hex 32\n  and give the same to every node",
				"is missing, and PGQUORUM_GATEWAY_PORT is set: the nodes accept no gateway without the key")
		}
	case p.isReused(gatewayKeyVar, secretVar, secretAlsoVar):
		p.fail(gatewayKeyVar, "generate a different one", "is the nodes' secret too, which a gateway must not know")
	default:
		p.requireStrong(gatewayKeyVar, p.cfg.GatewayKey)
	}
}

// validateAPIToken checks the token for HTTP requests, if it is set.
func (p *parser) validateAPIToken() {
	const name = apiTokenVar
	switch {
	case p.cfg.APIToken.Empty():
	case p.isReused(name, secretVar, secretAlsoVar, gatewayKeyVar):
		p.fail(name, "generate a different one", "is also another secret of this cluster, which grants more access")
	default:
		p.requireStrong(name, p.cfg.APIToken)
	}
}
