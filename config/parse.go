// SPDX-License-Identifier: Apache-2.0

package config

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/caarlos0/env/v11"
)

// Parsing has three steps: read the text of each variable, decode it into Config by the struct's tags, and validate the
// values. No step stops at a mistake. Each adds it to parser.problems and goes on, so that the user can fix all with
// one restart.

// parser holds the state of one call of Parse.
type parser struct {
	cfg      Config
	vars     []variable
	values   map[string]string // the variables that are not empty, with the content of _FILE variables
	verbatim map[string]string // the same before they were cleaned
	single   bool              // the values are for the entrypoint of a standalone server
	hostname string
	readFile func(string) ([]byte, error)
	problems []Problem
	warnings []Warning
}

// Parse reads the configuration of a member of a cluster. args are the arguments of the server. readFile reads the
// files that _FILE variables name. If anything is wrong, it returns an *Error that lists every mistake.
func Parse(
	environ, args []string, hostname string, readFile func(string) ([]byte, error),
) (Config, []Warning, error) {
	p := parseCommon(environ, args, hostname, readFile)
	p.rejectReplicationPassword()
	return p.result()
}

// parseCommon does the checks that Parse and ParseFormat1 share.
func parseCommon(environ, args []string, hostname string, readFile func(string) ([]byte, error)) *parser {
	p := &parser{vars: variables(), values: make(map[string]string), hostname: hostname, readFile: readFile}
	p.cfg.resolved = make(map[string]bool)
	p.cfg.project = env.ToMap(environ)["COMPOSE_PROJECT_NAME"]
	p.readEnvironment(environ)
	p.readComposeVariables(environ)
	p.rejectUnknown(environ)
	p.warnForeign(environ)
	p.decodeValues()
	p.applyInPlace()
	p.validate()
	if !p.cfg.Witness() {
		p.validateArgs(args)
	}
	p.validatePorts()
	return p
}

func (p *parser) result() (Config, []Warning, error) {
	if len(p.problems) > 0 {
		return Config{}, p.warnings, &Error{p.problems}
	}
	return p.cfg, p.warnings, nil
}

func (p *parser) warn(format string, a ...any) {
	p.warnings = append(p.warnings, Warning(fmt.Sprintf(format, a...)))
}

// fail records a problem with a variable. The value is shown unless it is a secret.
func (p *parser) fail(name, fix, format string, a ...any) {
	problem := Problem{Variable: name, Rule: fmt.Sprintf(format, a...), Fix: fix, Value: p.values[name]}
	if hint := unexpandedHint(problem.Value); hint != "" {
		problem.Fix = hint
	}
	i := slices.IndexFunc(p.vars, func(v variable) bool { return v.name == name })
	if i >= 0 && p.vars[i].secret && problem.Value != "" {
		problem.Value = masked
	}
	p.problems = append(p.problems, problem)
}

// serviceLink matches variables that Kubernetes, and the old links of Docker, set in every container beside a service
// called "pgquorum".
var serviceLink = regexp.MustCompile(`^PGQUORUM_(SERVICE_(HOST|PORT.*)|PORT|PORT_[0-9]+_.*|NAME|ENV_.*)$`)

// rejectUnknown rejects unknown PGQUORUM_ variables, which are probably typos.
func (p *parser) rejectUnknown(environ []string) {
	known := make(map[string]bool)
	for _, v := range p.vars {
		known[v.name] = true
		known[v.name+fileSuffix] = v.allowsFile
	}
	var names []string
	for _, kv := range environ {
		name, value, _ := strings.Cut(kv, "=")
		if strings.HasPrefix(name, envPrefix) && (variable{}).clean(value) != "" && !known[name] && !serviceLink.MatchString(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		base, suffix := strings.TrimSuffix(name, fileSuffix), ""
		if base != name {
			suffix = fileSuffix
		}
		fix := "see docs/reference/configuration.md for all names, or remove it"
		if n := closestName(base, p.vars); n != "" {
			fix = "did you mean " + strings.TrimSuffix(n, suffix) + suffix + "?"
		}
		p.problems = append(p.problems, Problem{Variable: name, Rule: "there is no such variable", Fix: fix})
	}
}

// decodeValues parses the values and stores them in the struct.
func (p *parser) decodeValues() {
	// Version 0.1.0 reads the secrets without cleaning them, so that form is kept too.
	p.cfg.Verbatim = Verbatim{p.verbatimSecret(secretVar), p.verbatimSecret(secretAlsoVar), p.verbatimSecret(gatewayKeyVar), p.verbatimSecret(apiTokenVar)}
	err := env.ParseWithOptions(&p.cfg, env.Options{Environment: p.values, FuncMap: parsers()})
	if err == nil {
		return
	}
	all, ok := errors.AsType[env.AggregateError](err)
	if !ok {
		panic(fmt.Sprintf("config: the struct does not fit its parser: %v", err))
	}
	for _, err := range all.Errors {
		one, ok := errors.AsType[env.ParseError](err)
		if !ok {
			panic(fmt.Sprintf("config: the struct does not fit its parser: %v", err))
		}
		i := slices.IndexFunc(p.vars, func(v variable) bool { return v.field == one.Name })
		p.fail(p.vars[i].name, "", "%v", one.Err)
	}
}

// warnForeign tells users of another image which of our variables they need. The variables of other images have no
// effect.
func (p *parser) warnForeign(environ []string) {
	seen := make(map[string]bool)
	for _, kv := range environ {
		name, value, _ := strings.Cut(kv, "=")
		if value == "" {
			continue
		}
		for _, h := range foreignVariables {
			if strings.HasPrefix(name, h.prefix) && !seen[h.prefix] {
				seen[h.prefix] = true
				p.warn("%s is a setting of %s and has no effect here: %s", name, h.of, h.hint)
			}
		}
	}
	slices.Sort(p.warnings)
}

// foreignVariables are the prefixes of other images' variables.
var foreignVariables = []struct{ prefix, of, hint string }{
	{"REPMGR_", "bitnami/postgresql-repmgr", "list all nodes in PGQUORUM_PEERS, set PGQUORUM_SECRET"},
	{"POSTGRESQL_", "the Bitnami images", "use POSTGRES_PASSWORD, POSTGRES_USER (the superuser), POSTGRES_DB"},
	{"PATRONI_", "Patroni", "PGQUORUM_CLUSTER is its scope, PGQUORUM_NODE its name; there is no etcd to point to"},
	{"SPILO_", "Spilo", "use POSTGRES_* and PGQUORUM_*"},
}
