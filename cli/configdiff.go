// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// The cluster replicates one configuration of Postgres, in numbered versions, but a node can override it, for example
// on its command line. Clients would notice that after a failover. Without a version, `pgquorum config diff` therefore
// asks every data node for its values and their sources, and shows those that differ.

// ConfigDiff compares the configurations of the nodes, or two versions of the cluster's.
func ConfigDiff(ctx context.Context, c Call) int {
	a, code, done := c.parse("config diff")
	if done {
		return code
	}
	if !a.Given(command.Version) {
		return c.printNodeDiff(ctx, a.Bool(command.JSON))
	}
	all, err := c.client().configHistory(ctx)
	if err != nil {
		return c.fail(err)
	}
	d, err := diffVersions(all, uint64(a.Number(command.Version)), uint64(a.Number(command.ToVersion)))
	switch {
	case err != nil:
		return c.fail(err)
	case a.Bool(command.JSON):
		return printJSON(c, d, exitOK)
	case len(d.Changes) == 0:
		fmt.Fprintf(c.Stdout, "Versions %d and %d have the same settings and rules.\n", d.From, d.To)
	default:
		fmt.Fprintf(c.Stdout, "From version %d to version %d:\n%s", d.From, d.To, renderConfigChanges(d.Changes))
	}
	return exitOK
}

// nodeDiff is the output of config diff for the nodes.
type nodeDiff struct {
	Nodes       []string         `json:"nodes"` // that were compared
	Differences []nodeDifference `json:"differences"`
	Unreachable []string         `json:"unreachable"` // each with the reason
}

// nodeDifference is a setting or file that is not the same on all nodes.
type nodeDifference struct {
	Name   string               `json:"name"`
	Values map[string]nodeValue `json:"values"` // by node
}

type nodeValue struct {
	Value  string               `json:"value"` // of a file: its rules, one on each line
	Source cluster.ConfigSource `json:"source"`
}

func (c Call) printNodeDiff(ctx context.Context, asJSON bool) int {
	cl := c.client()
	d, err := cl.status(ctx)
	if err != nil {
		return c.fail(err)
	}
	configs, silent := cl.fetchConfigs(ctx, nodesOf(d))
	diff := nodeDiff{orEmpty(slices.Sorted(maps.Keys(configs))), orEmpty(diffNodes(configs)), orEmpty(silent)}
	code := exitOK
	if asJSON {
		code = printJSON(c, diff, exitOK)
	} else if len(configs) > 0 {
		fmt.Fprint(c.Stdout, diff.render())
	}
	if len(silent) > 0 {
		return c.fail(fmt.Errorf("could not query: %s", strings.Join(silent, ", ")))
	}
	return code
}

// fetchConfigs queries all nodes that run Postgres. silent lists those that failed, with the reason.
func (c *client) fetchConfigs(ctx context.Context, members []status.Member) (configs map[string]cluster.NodeConfig, silent []string) {
	configs = map[string]cluster.NodeConfig{}
	var mu sync.Mutex
	var asked sync.WaitGroup
	for _, m := range members {
		if m.Role == status.RoleWitness {
			continue
		}
		asked.Go(func() {
			config, err := c.nodeConfig(ctx, cluster.NodeName(m.Name))
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				silent = append(silent, m.Name+" ("+err.Error()+")")
			} else {
				configs[m.Name] = config
			}
		})
	}
	asked.Wait()
	slices.Sort(silent)
	return configs, slices.Compact(silent)
}

// comparableValues returns a node's settings and files, without the settings that are meant to differ.
func comparableValues(config cluster.NodeConfig) map[string]nodeValue {
	values := map[string]nodeValue{
		string(cluster.FileHBA):   {rulesInForce(config.HBA), config.HBA.Source},
		string(cluster.FileIdent): {rulesInForce(config.Ident), config.Ident.Source},
	}
	for _, s := range config.Settings {
		if guc.IsReplicated(s.Name) && s.Source != cluster.SourceManaged && s.Source != cluster.SourceDefault {
			values[s.Name] = nodeValue{s.Value, s.Source}
		}
	}
	return values
}

func diffNodes(configs map[string]cluster.NodeConfig) (all []nodeDifference) {
	byName := map[string]map[string]nodeValue{}
	for node, config := range configs {
		for name, value := range comparableValues(config) {
			if byName[name] == nil {
				byName[name] = map[string]nodeValue{}
			}
			byName[name][node] = value
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		values, distinct := byName[name], map[string]bool{}
		for _, v := range values {
			distinct[v.Value] = true
		}
		if len(distinct) == 1 && len(values) == len(configs) {
			continue
		}
		for node := range configs {
			if _, set := values[node]; !set {
				values[node] = nodeValue{Source: cluster.SourceDefault}
			}
		}
		all = append(all, nodeDifference{name, values})
	}
	return all
}

func (d nodeDiff) render() string {
	if len(d.Differences) == 0 {
		return "The configuration is the same on " + strings.Join(d.Nodes, ", ") + ".\n"
	}
	var b strings.Builder
	for _, x := range d.Differences {
		b.WriteString(x.Name + "\n")
		for _, nodes := range groupNodes(x.Values) {
			v := x.Values[nodes[0]]
			fmt.Fprintf(&b, "  %s (%s):%s\n", strings.Join(nodes, ", "), v.Source, x.describe(v))
		}
	}
	return b.String()
}

// describe returns a setting's value, or the rules of a file. Those that some node lacks are marked.
func (x nodeDifference) describe(v nodeValue) (text string) {
	switch {
	case !command.IsRuleFile(x.Name):
		return " " + describeSetting(cluster.NodeSetting{Value: v.Value, Source: v.Source})
	case v.Value == "":
		return " no rules"
	}
	for rule := range strings.SplitSeq(v.Value, "\n") {
		mark := " "
		for _, other := range x.Values {
			if !slices.Contains(strings.Split(other.Value, "\n"), rule) {
				mark = "+"
			}
		}
		text += "\n    " + mark + " " + rule
	}
	return text
}

// groupNodes groups the nodes that have the same value, in the order of their names.
func groupNodes[V comparable](values map[string]V) (groups [][]string) {
	for _, node := range slices.Sorted(maps.Keys(values)) {
		i := slices.IndexFunc(groups, func(g []string) bool { return values[g[0]] == values[node] })
		if i < 0 {
			i, groups = len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], node)
	}
	return groups
}

// rulesInForce returns the rules that the node applies. InForce is set if those may differ from the file's.
func rulesInForce(f cluster.NodeFile) string {
	if f.InForce != nil {
		return strings.Join(f.InForce, "\n")
	}
	return strings.Join(f.Rules, "\n")
}
