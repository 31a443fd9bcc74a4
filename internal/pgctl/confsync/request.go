// SPDX-License-Identifier: Apache-2.0

package confsync

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/guc"
	"github.com/pgquorum/pgquorum/pgctl/conf"
)

// Edits returns what an operator's request changes in the cluster's configuration, and its description for the history.
func Edits(s *cluster.State, op cluster.Op, r cluster.ConfigRequest) (edits cluster.ConfigEdits, how string, err error) {
	now, how := s.Config(), string(op)
	var next cluster.ConfigValues
	switch op {
	case cluster.OpConfigSet, cluster.OpConfigReset:
		next, err = withSettings(now.Values, r)
	case cluster.OpConfigRollback:
		var to *cluster.ConfigVersion
		if to, err = rollbackTarget(s, r.Version); err == nil {
			next, how = to.Values, fmt.Sprintf("rollback to version %d", to.Version)
		}
	case cluster.OpHBAAdd, cluster.OpHBARemove:
		edit := addRule
		if op == cluster.OpHBARemove {
			edit = removeRule
		}
		k := cluster.FileHBA.Key("")
		var text string
		text, err = edit(now.Values[k], r)
		next = now.Values.With(cluster.ConfigEdits{k: &text})
	default:
		err = fmt.Errorf("%s does not change the configuration", op)
	}
	if err != nil {
		return nil, "", err
	}
	return now.Values.EditsTo(next), how, nil
}

func withSettings(values cluster.ConfigValues, r cluster.ConfigRequest) (cluster.ConfigValues, error) {
	edits := cluster.ConfigEdits{}
	for _, name := range r.Reset {
		name = strings.ToLower(name)
		k := cluster.FileAuto.Key(name)
		if values.Get(k) == nil { // otherwise the value in postgresql.conf returns, as after ALTER SYSTEM RESET
			k = cluster.FileConf.Key(name)
		}
		if err := checkName(name, ""); err != nil && values.Get(k) == nil {
			return nil, err
		}
		edits[k] = nil
	}
	for _, given := range slices.Sorted(maps.Keys(r.Set)) {
		name, value := strings.ToLower(given), r.Set[given]
		if err := checkName(name, value); err != nil {
			return nil, err
		}
		if strings.ContainsAny(value, "\n\x00") {
			return nil, fmt.Errorf("the value of %s must be one line of text", name)
		}
		edits[cluster.FileAuto.Key(name)] = &value
	}
	for file, text := range map[cluster.ConfigFile]*string{cluster.FileHBA: r.HBA, cluster.FileIdent: r.Ident} {
		if text != nil {
			edits[file.Key("")] = text
		}
	}
	if len(edits) == 0 {
		return nil, errors.New("name a setting")
	}
	return values.With(edits), nil
}

// checkName refuses what is no setting, and the settings that are not replicated. Postgres judges the rest.
func checkName(name, value string) error {
	parsed, _ := conf.Parse(conf.Line(name, "x"))
	switch fix := guc.ManagedReason(name, value); {
	case len(parsed) != 1 || parsed[0].Name != name || IsDirective(name):
		return fmt.Errorf("%q is not the name of a setting", name)
	case name == string(cluster.FileHBA) || name == string(cluster.FileIdent):
		return fmt.Errorf("%s is a file: use pgquorum hba, or --node to give a node the cluster's file again", name)
	case fix != "":
		return errors.New(name + " " + fix)
	case !guc.IsReplicated(name):
		return fmt.Errorf("%s belongs to one node: set it in that container's arguments, or with ALTER SYSTEM there", name)
	}
	return nil
}

func rollbackTarget(s *cluster.State, version uint64) (*cluster.ConfigVersion, error) {
	if version == 0 {
		version = s.Config().Version - 1
	}
	if to := s.ConfigAt(version); to != nil {
		return to, nil
	}
	if version == 0 {
		return nil, errors.New("the configuration has never changed")
	}
	return nil, fmt.Errorf("there is no version %d: pgquorum config history lists those that are kept", version)
}

// splitRules splits a pg_hba.conf into parts. Those at the returned indexes are rules, with their continuation lines.
func splitRules(text string) (parts []string, rules []int) {
	part := ""
	for line := range strings.Lines(strings.TrimSuffix(text, "\n") + "\n") {
		if part += line; strings.HasSuffix(strings.TrimRight(line, "\r\n"), `\`) {
			continue
		}
		if len(cluster.ConfigRules(part)) > 0 {
			rules = append(rules, len(parts))
		}
		parts, part = append(parts, part), ""
	}
	return append(parts, part), rules
}

func oneRule(text string) (string, error) {
	rules := cluster.ConfigRules(text)
	if len(rules) != 1 || strings.ContainsAny(strings.TrimSpace(text), "\r\n\x00") || strings.HasSuffix(strings.TrimSpace(text), `\`) {
		return "", errors.New("give one line of pg_hba.conf, such as: host app app 10.0.0.0/8 scram-sha-256")
	}
	return rules[0], nil
}

// addRule inserts a rule. By default it comes first, because the first rule that matches decides.
func addRule(text string, r cluster.ConfigRequest) (string, error) {
	rule, err := oneRule(r.Rule)
	if err != nil {
		return "", err
	}
	parts, rules := splitRules(text)
	n := max(r.Number, 1)
	at := len(parts) - 1
	switch have := slices.Index(cluster.ConfigRules(text), rule); {
	case r.Number < 0 || n > len(rules)+1:
		return "", fmt.Errorf("pg_hba.conf has %d rules: give a position from 1 to %d", len(rules), len(rules)+1)
	case have >= 0 && (r.Number == 0 || have < n):
		return text, nil
	case n <= len(rules):
		at = rules[n-1]
	}
	return strings.Join(slices.Insert(parts, at, strings.TrimSpace(r.Rule)+"\n"), ""), nil
}

func removeRule(text string, r cluster.ConfigRequest) (string, error) {
	parts, rules := splitRules(text)
	n, what := r.Number, "rule "+strconv.Itoa(r.Number)
	if r.Rule != "" {
		rule, err := oneRule(r.Rule)
		if err != nil {
			return "", err
		}
		n, what = slices.Index(cluster.ConfigRules(text), rule)+1, "such rule"
	}
	if n < 1 || n > len(rules) {
		return "", fmt.Errorf("the cluster's pg_hba.conf has no %s: see pgquorum hba list", what)
	}
	return strings.Join(slices.Delete(parts, rules[n-1], rules[n-1]+1), ""), nil
}
