// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"maps"
	"reflect"
	"slices"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// The SQL functions that show the configuration of Postgres, which the cluster replicates in numbered versions. Each
// row type below is the result of one function, and its JSON tags name the columns. A value may be a password, so
// pg_monitor gets only the functions that show none.

// configFunctions show the configuration and the planned operations. Those that show values are for superusers.
func configFunctions() []function {
	return []function{
		viewFunction("config_status", "the configuration version and pending restarts of each node", nil, configStatus),
		viewFunction("maintenance", "the rolling restart, and the scheduled or running switchover", nil, maintenance),
		nodeConfigFunction("config_show", "the settings of this or another node, with their sources", configShow),
		forSuperusers(viewFunction("config_diff", "the settings and files that differ between nodes", nil, configDiff)),
		forSuperusers(viewFunction("config_history", "the changes in each version of the configuration", nil, configHistory)),
		nodeConfigFunction("hba_list", "the rules in pg_hba.conf of this or another node", hbaList),
	}
}

func forSuperusers(f function) function {
	f.forMonitor = false
	return f
}

// nodeConfigFunction builds a function that reads the configuration of a node.
func nodeConfigFunction[T any](name, help string, rows func(cluster.NodeConfig) []T) function {
	return function{name: name, help: help, arguments: []argument{argumentFor(command.Node)}, columns: columns(reflect.TypeFor[T]()), rows: func(s *Server, _ string, values []value) (any, error) {
		c, err := api.NodeConfig(s.ctx, s.opt, valueAt(values, 0).orEmpty())
		return rows(c), err
	}}
}

type configStatusRow struct {
	Node           string         `json:"node"`
	Version        uint64         `json:"version"`
	PendingRestart []string       `json:"pending_restart"`
	Raised         map[string]int `json:"raised"`  // limits that a standby has raised to the primary's
	Held           []string       `json:"held"`    // settings held back, because Postgres did not start with them
	Refused        bool           `json:"refused"` // the last edit on this node was taken back
	Invalid        bool           `json:"invalid"` // Postgres would not start with the node's files
}

func configStatus(v *view.View, _ uint64) (out []configStatusRow) {
	for _, m := range api.Public(v).Members {
		if c := m.Config; c != nil {
			out = append(out, configStatusRow{m.Name, c.Version, c.PendingRestart, c.Raised, c.Held, c.Refused != "", c.Invalid != ""})
		}
	}
	return out
}

type maintenanceRow struct {
	Restarting     bool     `json:"restarting"`
	RestartTurns   []string `json:"restart_turns"`
	RestartFailure string   `json:"restart_failure"`
	Switchover     string   `json:"switchover_phase"`
	ScheduledAt    string   `json:"scheduled_at"`
	ScheduledTo    string   `json:"scheduled_to"`
}

func maintenance(v *view.View, _ uint64) []maintenanceRow {
	d := api.Public(v)
	row := maintenanceRow{Switchover: d.Switchover}
	if r := d.Restart; r != nil {
		row.Restarting, row.RestartTurns, row.RestartFailure = r.Running, r.Turns, r.Failure
	}
	if w := d.Scheduled; w != nil {
		row.ScheduledAt, row.ScheduledTo = w.At, w.To
	}
	return []maintenanceRow{row}
}

type settingRow struct {
	Name     string  `json:"name"`
	Value    *string `json:"value"` // never nil: an empty string is not NULL
	Source   string  `json:"source"`
	Pending  bool    `json:"pending_restart"`
	InEffect string  `json:"in_effect"`
}

func configShow(c cluster.NodeConfig) (out []settingRow) {
	for _, s := range c.Settings {
		out = append(out, settingRow{s.Name, &s.Value, string(s.Source), s.Pending, s.InEffect})
	}
	return out
}

type ruleRow struct {
	Number int    `json:"number"`
	Rule   string `json:"rule"`
	Source string `json:"source"`
}

func hbaList(c cluster.NodeConfig) (out []ruleRow) {
	for i, rule := range c.HBA.Rules {
		out = append(out, ruleRow{i + 1, rule, string(c.HBA.Source)})
	}
	return out
}

type differenceRow struct {
	Name  string `json:"name"`
	Node  string `json:"node"`
	Value string `json:"value"` // NULL: not set
}

func configDiff(v *view.View, _ uint64) (out []differenceRow) {
	for _, d := range api.Differences(v) {
		for _, node := range slices.Sorted(maps.Keys(d.Values)) {
			out = append(out, differenceRow{d.Name, node, d.Values[node]})
		}
	}
	return out
}

// configChangeRow is one change. A version without any has one row, whose last four columns are NULL.
type configChangeRow struct {
	Version uint64  `json:"version"`
	At      string  `json:"at"`
	Node    string  `json:"node"`
	How     string  `json:"how"`
	File    string  `json:"file"`
	Name    string  `json:"name"`
	Old     *string `json:"old_value"`
	New     *string `json:"new_value"`
}

func configHistory(v *view.View, _ uint64) (out []configChangeRow) {
	for _, version := range api.ConfigHistory(v) {
		row := configChangeRow{Version: version.Version, At: version.At, Node: version.By, How: version.How}
		if len(version.Changes) == 0 {
			out = append(out, row)
		}
		for _, c := range version.Changes {
			row.File, row.Name, row.Old, row.New = c.File, c.Name, c.Old, c.New
			out = append(out, row)
		}
	}
	return out
}
