// SPDX-License-Identifier: Apache-2.0

package confsync

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// The commands pgquorum config and pgquorum hba change the configuration of all nodes. This file turns such a command
// into edits of the current version in the replicated state, and refuses what is wrong on its face. It touches no file,
// and Postgres checks the result later. A setting goes into postgresql.auto.conf, as with ALTER SYSTEM.
//
// The stored pg_hba.conf may include other files. unpack and expand (rulefiles.go) list all its rules in order, each
// with its file and line, so that a rule is numbered as the operator sees it, and is changed where it was written.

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
			next, how = to.Values, fmt.Sprint(rollbackTo, to.Version)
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
		if slices.Contains(notByAlterSystem, name) {
			return nil, fmt.Errorf("%s cannot be changed, as with ALTER SYSTEM: %s", name, otherWay(name))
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

// notByAlterSystem are the settings that Postgres reads from a file, but refuses to write there. No view shows that.
var notByAlterSystem = []string{"allow_alter_system", "role", "seed", "session_authorization", "transaction_deferrable", "transaction_isolation", "transaction_read_only"}

func otherWay(name string) string {
	switch {
	case name == "allow_alter_system":
		return "set it in postgresql.conf on the primary"
	case strings.HasPrefix(name, "transaction_"):
		return "set default_" + name
	}
	return "a session sets it for itself"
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

// rollbackTarget returns the version to go back to. Zero means the one before the current one.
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
		part += line
		if strings.HasSuffix(strings.TrimRight(line, "\r\n"), `\`) {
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

// addRule inserts a rule, or moves it up. By default it comes first, because the first rule that matches decides.
func addRule(value string, r cluster.ConfigRequest) (string, error) {
	rule, err := oneRule(r.Rule)
	if err != nil {
		return "", err
	}
	x, n := unpack(value).expand(), max(r.Number, 1)
	if r.Number < 0 || n > len(x.rules)+1 {
		return "", fmt.Errorf("pg_hba.conf has %d rules: give a position from 1 to %d", len(x.rules), len(x.rules)+1)
	}
	for i, earlier := range x.rules[:min(n, len(x.rules))] {
		if earlier.is(rule) {
			return value, nil
		}
		if i < n-1 && shadows(earlier.text, rule) {
			return "", fmt.Errorf("the rule would have no effect, because rule %d matches all of its connections first: give a position up to %[1]d", i+1)
		}
	}
	x = x.without(func(_ int, other placedRule) bool { return other.is(rule) })
	// The rule goes before the present rule n, or at the end. It goes into the main file, unless its two neighbors come
	// from the same include.
	parts, _ := splitRules(x.used[mainFile])
	at := place{mainFile, len(parts) - 1}
	if n <= len(x.rules) {
		if at = x.rules[n-1].top; n > 1 && x.rules[n-2].top == at { // within an included file
			at = x.rules[n-1].at
		}
	}
	parts, _ = splitRules(x.used[at.file])
	x.used[at.file] = strings.Join(slices.Insert(parts, at.part, strings.TrimSpace(r.Rule)+"\n"), "")
	return x.used.expand().value(), nil
}

// shadows reports whether a rule is sure to match every connection of a later one. The fields of a rule are 0: the
// connection type, 1: the databases, 2: the users, 3: the address. The database "all" does not match replication, which
// an @file may name too.
func shadows(earlier, later string) bool {
	a, b := ruleField().FindAllString(earlier, -1), ruleField().FindAllString(later, -1)
	if len(a) < 4 || len(b) < 4 {
		return false
	}
	databases := a[1] == b[1] || (a[1] == "all" && !strings.Contains(b[1], "replication") && !strings.Contains(b[1], "@"))
	if !databases || (a[2] != b[2] && a[2] != "all") || (a[0] != b[0] && (a[0] != "host" || b[0] == "local")) {
		return false
	}
	wide, _ := netip.ParsePrefix(a[3]) // an invalid one contains nothing
	narrow, _ := netip.ParsePrefix(b[3])
	return a[0] == "local" || a[3] == "all" || (wide.Bits() <= narrow.Bits() && wide.Contains(narrow.Addr()))
}

// removeRule removes the rule with a number, or every copy of one.
func removeRule(value string, r cluster.ConfigRequest) (string, error) {
	x := unpack(value).expand()
	what, goes := "rule "+strconv.Itoa(r.Number), func(i int, _ placedRule) bool { return i+1 == r.Number }
	if r.Rule != "" {
		rule, err := oneRule(r.Rule)
		if err != nil {
			return "", err
		}
		what, goes = "such rule", func(_ int, other placedRule) bool { return other.is(rule) }
	}
	rest := x.without(goes)
	if len(rest.rules) == len(x.rules) {
		return "", fmt.Errorf("the cluster's pg_hba.conf has no %s: see pgquorum hba list", what)
	}
	return rest.value(), nil
}

// is reports whether a rule has this text, as it is listed or as it is written.
func (r placedRule) is(text string) bool { return r.text == text || r.written == text }

// without removes rules from the files that hold them.
func (x *expansion) without(goes func(i int, r placedRule) bool) *expansion {
	files, parts := maps.Clone(x.used), map[string][]string{}
	for i, r := range x.rules {
		if !goes(i, r) {
			continue
		}
		if parts[r.at.file] == nil {
			parts[r.at.file], _ = splitRules(files[r.at.file])
		}
		parts[r.at.file][r.at.part] = ""
		files[r.at.file] = strings.Join(parts[r.at.file], "")
	}
	return files.expand()
}
