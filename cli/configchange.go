// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/pgquorum/pgquorum/cluster"
)

// configSyntax is how the arguments of a command become a ConfigRequest.
type configSyntax struct {
	arguments string // their synopsis
	most      int
	flags     func(*flag.FlagSet, *cluster.Request)
	parse     func(args []string, r *cluster.Request) error
}

func configSyntaxOf(op cluster.Op) configSyntax {
	noFlags := func(*flag.FlagSet, *cluster.Request) {}
	return map[cluster.Op]configSyntax{
		cluster.OpConfigSet:      {"NAME=VALUE...", anyNumber, noFlags, parseSet},
		cluster.OpConfigReset:    {"NAME...", anyNumber, resetFlags, parseReset},
		cluster.OpConfigRollback: {"[VERSION]", 1, noFlags, parseRollback},
		cluster.OpHBAAdd:         {"RULE...", anyNumber, hbaAddFlags, parseRule},
		cluster.OpHBARemove:      {"N|RULE...", anyNumber, noFlags, parseHBARemove},
	}[op]
}

// changeConfig runs one of the commands that change the configuration.
func (c Call) changeConfig(ctx context.Context, op cluster.Op) int {
	syntax, r := configSyntaxOf(op), cluster.Request{Op: op, Config: &cluster.ConfigRequest{}}
	usage := string(op) + " " + syntax.arguments
	var timeout time.Duration
	rest, code, done := c.parse(usage, syntax.most, func(fs *flag.FlagSet) {
		timeoutFlag(fs, &timeout, op)
		syntax.flags(fs, &r)
	})
	if done {
		return code
	}
	if err := syntax.parse(rest, &r); err != nil {
		return c.usageError(usage, err)
	}
	return c.execute(ctx, r, timeout)
}

// parseSet accepts NAME=VALUE..., and for one setting also the forms of postgresql.conf and SQL.
func parseSet(args []string, r *cluster.Request) error {
	switch {
	case len(args) == 0:
		return errors.New("name a setting and its value, as in work_mem=64MB")
	case strings.Contains(args[0], "="):
	case len(args) == 2 && args[1] != "=":
		args = []string{args[0] + "=" + args[1]}
	case len(args) == 3 && (args[1] == "=" || strings.EqualFold(args[1], "to")):
		args = []string{args[0] + "=" + args[2]}
	}
	r.Config.Set = map[string]string{}
	for _, arg := range args {
		typed, value, found := strings.Cut(arg, "=")
		if !found {
			return fmt.Errorf("%q is not NAME=VALUE; put a value with spaces in quotes", arg)
		}
		name, err := settingName(typed)
		if err != nil {
			return err
		}
		if isRuleFile(name) {
			return fmt.Errorf("%s is not a setting: use pgquorum hba add, or edit the file on the primary and reload", name)
		}
		if _, twice := r.Config.Set[name]; twice {
			return fmt.Errorf("%s is given twice", name)
		}
		if strings.HasSuffix(typed, " ") { // NAME = VALUE; otherwise spaces are meant, as in log_line_prefix
			value = strings.TrimSpace(value)
		}
		r.Config.Set[name] = unquote(name, value)
	}
	return nil
}

// settingName normalises a name as Postgres does on its command line.
func settingName(typed string) (string, error) {
	name := strings.ReplaceAll(strings.ToLower(strings.TrimSpace(typed)), "-", "_")
	if name == "" || strings.ContainsFunc(name, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("_.$", r)
	}) {
		return "", fmt.Errorf("%q is not the name of a setting", typed)
	}
	return name, nil
}

func isRuleFile(name string) bool {
	return name == string(cluster.FileHBA) || name == string(cluster.FileIdent)
}

// unquote removes the quotes around a value that no shell has removed. In a list of SQL identifiers, double quotes are
// part of the value.
func unquote(name, value string) string {
	if len(value) < 2 || value[0] != value[len(value)-1] {
		return value
	}
	switch inner := value[1 : len(value)-1]; {
	case value[0] == '\'' && !strings.Contains(strings.ReplaceAll(inner, "''", ""), "'"):
		return strings.ReplaceAll(inner, "''", "'")
	case value[0] == '"' && !strings.Contains(inner, `"`) && name != "search_path" && name != "temp_tablespaces":
		return inner
	}
	return value
}

func settingNames(args []string) (names []string, err error) {
	for _, arg := range args {
		name, err := settingName(arg)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names, nil
}

func resetFlags(fs *flag.FlagSet, r *cluster.Request) {
	nodeFlag(fs, &r.Target, "drop the own values of `NODE`, so that it uses the cluster's; without a NAME, all of them")
}

func parseReset(args []string, r *cluster.Request) (err error) {
	if len(args) == 0 && r.Target == "" {
		return errors.New("name the settings to reset, or give --node")
	}
	r.Config.Reset, err = settingNames(args)
	return err
}

func parseRollback(args []string, r *cluster.Request) (err error) {
	if len(args) > 0 {
		r.Config.Version, err = parseVersion(args[0])
	}
	return err
}

func parseVersion(text string) (uint64, error) {
	version, err := strconv.ParseUint(text, 10, 64)
	if err != nil || version == 0 {
		return 0, fmt.Errorf("%q is not a version: pgquorum config history lists them", text)
	}
	return version, nil
}

func hbaAddFlags(fs *flag.FlagSet, r *cluster.Request) {
	fs.Func("at", "make it rule number `N`; the default is 1, because the first rule that matches decides", func(text string) (err error) {
		r.Config.Number, err = parseRuleNumber(text)
		return err
	})
}

func parseRuleNumber(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		return 0, fmt.Errorf("%q is not the number of a rule: pgquorum hba list shows them", text)
	}
	return n, nil
}

// parseRule joins the fields of a rule. A field with a space has lost its quotes to the shell, and gets them back.
func parseRule(args []string, r *cluster.Request) error {
	fields := slices.Clone(args)
	for i, field := range fields {
		if i > 0 && strings.ContainsAny(field, " \t#") && !strings.Contains(field, `"`) {
			fields[i] = `"` + field + `"`
		}
	}
	switch r.Config.Rule = strings.TrimSpace(strings.Join(fields, " ")); len(cluster.ConfigRules(r.Config.Rule)) {
	case 0:
		return errors.New("give a rule, as in: host shop app 10.0.0.0/8 scram-sha-256")
	case 1:
		return nil
	}
	return errors.New("give one rule at a time")
}

func parseHBARemove(args []string, r *cluster.Request) (err error) {
	switch {
	case len(args) == 0:
		return errors.New("give a rule or its number: pgquorum hba list shows them")
	case !beginsWithDigit(args[0]) && !isNegative(args[0]):
		return parseRule(args, r)
	case len(args) > 1:
		return errors.New("give one number at a time: the later rules get new ones")
	}
	r.Config.Number, err = parseRuleNumber(args[0])
	return err
}
