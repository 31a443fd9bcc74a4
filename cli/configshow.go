// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
)

// `pgquorum config show` and `pgquorum hba list` print the configuration of one node's Postgres. The cluster replicates
// a common one in numbered versions, which a node may override, so each value is shown with its source.

const configTimeout = 15 * time.Second

// nodeConfig fetches the configuration of a node, by default of this one.
func (c *client) nodeConfig(ctx context.Context, node cluster.NodeName) (config cluster.NodeConfig, err error) {
	err = c.getConfig(ctx, status.PathConfig+"?node="+url.QueryEscape(string(node)), &config)
	return config, err
}

func (c *client) getConfig(ctx context.Context, path string, out any) error {
	ctx, cancel := context.WithTimeout(ctx, configTimeout)
	defer cancel()
	code, err := c.call(ctx, http.MethodGet, path, nil, out)
	if code == http.StatusNotFound {
		return errGateway
	}
	return err
}

// ConfigShow prints the settings of a node with their sources.
func ConfigShow(ctx context.Context, c Call) int {
	a, code, done := c.parse("config show")
	if done {
		return code
	}
	names := a.Settings()
	config, err := c.client().nodeConfig(ctx, a.Node())
	if err != nil {
		return c.fail(err)
	}
	if len(names) > 0 {
		config.Settings = selectSettings(config.Settings, names)
	}
	if a.Bool(command.JSON) {
		config.Settings = orEmpty(config.Settings)
		return printJSON(c, config, exitOK)
	}
	fmt.Fprint(c.Stdout, renderConfig(config, names))
	return exitOK
}

// selectSettings returns the named settings. One that is set nowhere has the default as its source.
func selectSettings(all []cluster.NodeSetting, names []string) (selected []cluster.NodeSetting) {
	for _, name := range names {
		if i := slices.IndexFunc(all, func(s cluster.NodeSetting) bool { return strings.EqualFold(s.Name, name) }); i >= 0 {
			selected = append(selected, all[i])
		} else if !command.IsRuleFile(name) {
			selected = append(selected, cluster.NodeSetting{Name: name, Source: cluster.SourceDefault})
		}
	}
	return selected
}

// renderConfig renders the settings, and those files that are among the names.
func renderConfig(config cluster.NodeConfig, names []string) string {
	text := fmt.Sprintf("%s, with version %d of the cluster's configuration\n", config.Node, config.Version)
	if config.Version == 0 {
		text = string(config.Node) + ", whose configuration is not replicated yet\n"
	}
	rows := [][]string{{"NAME", "SOURCE", "VALUE"}}
	for _, s := range config.Settings {
		rows = append(rows, []string{s.Name, string(s.Source), describeSetting(s)})
	}
	if len(rows) > 1 {
		text += "\n" + renderTable(rows, math.MaxInt)
	}
	if slices.Contains(names, string(cluster.FileHBA)) {
		text += "\n" + renderRules(config.Node, config.HBA)
	}
	if slices.Contains(names, string(cluster.FileIdent)) {
		text += "\n" + renderRules(config.Node, config.Ident)
	}
	return text
}

const notSet = "(not set)"

func describeSetting(s cluster.NodeSetting) string {
	text := displayValue(s.Value)
	if s.Source == cluster.SourceDefault && s.Value == "" {
		text = notSet
	}
	switch {
	case s.Pending:
		text += "  (pending restart; in effect: " + displayValue(s.InEffect) + ")"
	case s.InEffect != "":
		text += "  (raised to " + s.InEffect + ", which the primary's WAL needs)"
	}
	return text
}

// displayValue keeps a value on one line, and makes it visible if it is empty or has spaces at an end.
func displayValue(value string) string {
	switch {
	case strings.ContainsAny(value, "\n\r\t"):
		return strconv.Quote(value)
	case value == "" || value != strings.TrimSpace(value):
		return "'" + value + "'"
	}
	return value
}

// HBAList prints the rules of a node's pg_hba.conf.
func HBAList(ctx context.Context, c Call) int {
	a, code, done := c.parse("hba list")
	if done {
		return code
	}
	config, err := c.client().nodeConfig(ctx, a.Node())
	if err != nil {
		return c.fail(err)
	}
	if a.Bool(command.JSON) {
		config.HBA.Rules = orEmpty(config.HBA.Rules)
		return printJSON(c, config.HBA, exitOK)
	}
	fmt.Fprint(c.Stdout, renderRules(config.Node, config.HBA))
	if config.Version != 0 && config.HBA.Source != cluster.SourceClusterFile {
		fmt.Fprintf(c.Stderr, "This file belongs to %s alone. hba add and hba remove change the cluster's, whose numbers may differ.\n", config.Node)
	}
	return exitOK
}

func renderRules(node cluster.NodeName, file cluster.NodeFile) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s on %s (%s)\n", file.Path, node, file.Source)
	for i, rule := range file.Rules {
		fmt.Fprintf(&b, "%3d  %s\n", i+1, rule)
	}
	if len(file.Rules) == 0 {
		b.WriteString("It has no rules.\n")
	}
	return b.String()
}
