// SPDX-License-Identifier: Apache-2.0

package command

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/pgquorum/pgquorum/cluster"
)

// The descriptions of the `pgquorum config` commands, from which their command line, HTTP routes and SQL functions are
// made. The cluster replicates one configuration of Postgres to all nodes, and each change makes a numbered version. A
// node's own values are those in which it departs from that, for example after ALTER SYSTEM on a standby.

// Parameters of the commands for settings.
var (
	Settings  = Param{Name: "name", JSON: "names", Kind: KindSetting, Placeholder: "NAME", Positional: true, List: true}
	Version   = Param{Name: "version", Kind: KindVersion, Placeholder: "VERSION", Positional: true}
	ToVersion = Param{Name: "to_version", Kind: KindVersion, Placeholder: "VERSION", Positional: true}

	namesToSet  = Settings.required("name a setting and its value, as in work_mem=64MB")
	valuesToSet = Param{Name: "value", Kind: KindText, Positional: true, List: true, Missing: "a value may be empty, but not null: config_reset() removes a setting"}
)

func configCommands() []Spec {
	return []Spec{
		{
			Op: "config show", Help: "show the settings of a node, with their sources and pending restarts",
			Params: []Param{Settings, JSON, Node.described("show the settings of NODE, and not of this node")},
			Examples: []Example{
				{"", "all that is set on this node, with its source"},
				{"work_mem --node pg2", "one setting of pg2"},
				{"pg_ident.conf", "the user name maps"},
			},
		},
		{
			Op: "config diff", Help: "show how the nodes differ, or two versions of the configuration",
			Params:   []Param{Version, ToVersion, JSON},
			Examples: []Example{{"", "between the nodes"}, {"3", "from version 3 to the current one"}, {"3 5", "from version 3 to version 5"}},
		},
		{
			Op: "config history", Help: "list the versions of the configuration, with their changes",
			Params:   []Param{JSON},
			Examples: []Example{{"", "what was changed, when and on which node"}},
		},
		{
			Op: cluster.OpConfigSet, Help: "change settings on all nodes",
			Params: []Param{namesToSet, valuesToSet, Timeout}, Words: setWords, Synopsis: "NAME=VALUE...",
			Build: buildSet, Route: "PATCH /config", Functions: function(namesToSet, valuesToSet), Awaited: true,
			Examples: []Example{
				{"work_mem=64MB", "takes effect on all nodes at once"},
				{"shared_buffers=2GB max_connections=200", "one version with both; they wait for pgquorum restart"},
				{"log_line_prefix '%m [%p] %u'", "a value with spaces"},
			},
		},
		{
			Op: cluster.OpConfigReset, Help: "remove settings from the cluster's configuration, or drop a node's own values",
			Params: []Param{
				Settings.described("the settings; with a node also pg_hba.conf and pg_ident.conf"),
				Node.described("drop the own values of NODE, so that it uses the cluster's; without a NAME, all of them"),
				Timeout,
			},
			Build: buildReset, Route: "POST /config/reset", Functions: function(Settings, Node), Awaited: true,
			Examples: []Example{
				{"work_mem", "remove it from the cluster's configuration"},
				{"--node pg3 work_mem", "make pg3 use the cluster's value"},
				{"--node pg3", "the same for all settings and files"},
			},
		},
		{
			Op: cluster.OpConfigRollback, Help: "return to the previous version of the configuration, or to VERSION",
			Params: []Param{Version.described("the version to return to; by default the one before the current"), Timeout},
			Build:  buildRollback, Route: "POST /config/rollback", Functions: function(Version), Awaited: true,
			Examples: []Example{{"", "undo the last change"}, {"3", "a new version with the contents of version 3"}},
		},
	}
}

// setWords accepts NAME=VALUE..., and for one setting also the forms of postgresql.conf and SQL.
func setWords(words []string, a Args) error {
	switch {
	case len(words) == 0 || strings.Contains(words[0], "="):
	case len(words) == 2 && words[1] != "=":
		words = []string{words[0] + "=" + words[1]}
	case len(words) == 3 && (words[1] == "=" || strings.EqualFold(words[1], "to")):
		words = []string{words[0] + "=" + words[2]}
	}
	for _, word := range words {
		name, text, found := strings.Cut(word, "=")
		if !found {
			return fmt.Errorf("%q is not NAME=VALUE; put a value with spaces in quotes", word)
		}
		if strings.HasSuffix(name, " ") { // NAME = VALUE; otherwise spaces are meant, as in log_line_prefix
			text = strings.TrimSpace(text)
		}
		if err := errors.Join(a.Add(namesToSet, name), a.Add(valuesToSet, unquote(a.Text(namesToSet), text))); err != nil {
			return err
		}
	}
	return nil
}

// buildSet pairs the names with the values. The command line and SQL add one value for each name, in the same order.
func buildSet(a Args) (cluster.Request, error) {
	set, values := map[string]string{}, a.List(valuesToSet)
	for i, name := range a.List(namesToSet) {
		if IsRuleFile(name) {
			return cluster.Request{}, fmt.Errorf("%s is not a setting: use pgquorum hba add, or edit the file on the primary and reload", name)
		}
		if _, twice := set[name]; twice {
			return cluster.Request{}, fmt.Errorf("%s is given twice", name)
		}
		set[name] = values[i]
	}
	return cluster.Request{Config: &cluster.ConfigRequest{Set: set}}, nil
}

func buildReset(a Args) (cluster.Request, error) {
	if !a.Given(Settings) && !a.Given(Node) {
		return cluster.Request{}, errors.New("name the settings to reset, or the node whose own values are to be dropped")
	}
	return cluster.Request{Target: a.Node(), Config: &cluster.ConfigRequest{Reset: a.Settings()}}, nil
}

func buildRollback(a Args) (cluster.Request, error) {
	return cluster.Request{Config: &cluster.ConfigRequest{Version: uint64(a.Number(Version))}}, nil
}

// Settings returns the names of the settings, each once.
func (a Args) Settings() (names []string) {
	for _, name := range a.List(Settings) {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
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

// IsRuleFile reports whether a name among those of settings is that of a file.
func IsRuleFile(name string) bool {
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
