// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestConfigRows(t *testing.T) {
	dir := shortTempDir(t)
	start(t, dir)
	c := dial(t, dir).PgConn()
	for call, want := range map[string]string{
		"config_status()":    `pg1|2|["shared_buffers"]|-|-|f|t pg2|2|-|{"max_connections":200}|-|f|f`,
		"maintenance()":      `t|["pg2"]|-|-|2027-01-31 02:00:00.000+00|-`,
		"config_show()":      "node||cluster, ALTER SYSTEM|t|old",
		"config_show('pg1')": "node|pg1|cluster, ALTER SYSTEM|t|old",
		"config_diff()":      "work_mem|pg1|1MB work_mem|pg2|-",
		"config_history()":   "1|-|pg2|first|-|-|-|- 2|2025-12-23 17:06:40.000+00|pg1|config set|postgresql.auto.conf|search_path|-|",
		"hba_list()":         "1|local all all trust|cluster, file",
	} {
		res := c.ExecParams(t.Context(), "select * from "+call, nil, nil, nil, nil)
		var rows []string
		for res.NextRow() {
			row := slices.Clone(res.Values())
			for i := range row {
				if row[i] == nil {
					row[i] = []byte("-")
				}
			}
			rows = append(rows, string(bytes.Join(row, []byte("|"))))
		}
		if _, err := res.Close(); err != nil || strings.Join(rows, " ") != want {
			t.Errorf("%s: %q, %v\nwant %q", call, rows, err, want)
		}
	}
}

func TestCommandArguments(t *testing.T) {
	dir := shortTempDir(t)
	n := start(t, dir)
	c := dial(t, dir).PgConn()
	type config = cluster.ConfigRequest
	for call, want := range map[string]cluster.Request{
		"restart()":                     {Op: cluster.OpRestart},
		"restart('pg1')":                {Op: cluster.OpRestart, Target: "pg1"},
		"restart_cancel()":              {Op: cluster.OpRestart, Cancel: true},
		"reload()":                      {Op: cluster.OpReload},
		"reinit_stopping_writes('pg2')": {Op: cluster.OpReinit, Target: "pg2", MayStopWrites: true},
		"reinit('pg2', true)":           {Op: cluster.OpReinit, Target: "pg2", MayLose: true},
		"failover(true)":                {Op: cluster.OpFailover, MayLose: true},
		"rotate_keys(true)":             {Op: cluster.OpRotateKeys, Finish: true},
		"switchover_cancel()":           {Op: cluster.OpSwitchover, Cancel: true},
		"config_rollback()":             {Op: cluster.OpConfigRollback, Config: &config{}},
		"config_rollback(3)":            {Op: cluster.OpConfigRollback, Config: &config{Version: 3}},
		"config_reset('jit')":           {Op: cluster.OpConfigReset, Config: &config{Reset: []string{"jit"}}},
		"hba_add('a ''b''', 2)":         {Op: cluster.OpHBAAdd, Config: &config{Rule: "a 'b'", Number: 2}},
		"hba_remove(null, 2)":           {Op: cluster.OpHBARemove, Config: &config{Number: 2}},

		"config_set('search_path', '')":                     {Op: cluster.OpConfigSet, Config: &config{Set: map[string]string{"search_path": ""}}},
		"config_reset(null, 'pg2')":                         {Op: cluster.OpConfigReset, Target: "pg2", Config: &config{}},
		"switchover_at('2027-01-31 03:00+01', 'pg2', true)": {Op: cluster.OpSwitchover, Target: "pg2", At: 1801360800000, MayLoseSlots: true},
	} {
		if _, err := c.Exec(t.Context(), "select "+call).ReadAll(); err != nil {
			t.Errorf("%s: %v", call, err)
		} else if got := n.await(t); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v", call, got)
		}
	}
	for call, why := range map[string]string{
		"config_set('slow', '1')":   "Postgres refuses the value",
		"config_set('jit', null)":   "config_reset() removes",
		"config_set('a.b', '\xe4')": "not valid UTF8",
		"config_reset()":            "name the setting",
		"config_reset('jit', '')":   "is empty",
		"restart('')":               "is empty",
		"config_rollback(0)":        "not a version",
		"hba_remove()":              "either the rule or its number",
		"hba_add('a', 'first')":     "not the number of a rule",
		"switchover_at(null)":       "must not be null",
		"switchover_at('03:00')":    "not a time",
		"config_show('pg9')":        "not a member",
	} {
		if _, err := c.Exec(t.Context(), "select "+call).ReadAll(); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%s: %v, want %q", call, err, why)
		}
	}
	if r := n.await(t); r.Config == nil || r.Config.Set["slow"] == "" || len(n.took) > 0 {
		t.Errorf("invalid requests reached the node: %+v, %+v", r, n.took)
	}
}

// TestMonitorFunctions: pg_monitor gets no function that shows values or changes anything.
func TestMonitorFunctions(t *testing.T) {
	var got []string
	for _, f := range functions() {
		if f.forMonitor {
			got = append(got, f.name)
		}
	}
	if want := "status members machines problems leader health history events explain log_stats operation config_status maintenance"; strings.Join(got, " ") != want {
		t.Error(got)
	}
}
