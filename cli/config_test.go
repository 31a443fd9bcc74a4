// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"encoding/json"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"testing"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/api/verdict"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
)

// recorder is a node that accepts every request. take returns the last one, or nil.
func recorder(t *testing.T) (env map[string]string, take func() *cluster.Request) {
	var mu sync.Mutex
	var last *cluster.Request
	env = node(t, func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if r.URL.Path == status.PathRequest {
			last = new(cluster.Request)
			_ = json.NewDecoder(r.Body).Decode(last)
		}
		answer(http.StatusOK, status.Outcome{OK: true, Message: "accepted"})(w, r)
	})
	return env, func() *cluster.Request {
		mu.Lock()
		defer mu.Unlock()
		r := last
		last = nil
		return r
	}
}

// TestRequests: what people type becomes the right request, and what makes no sense sends none. | separates arguments.
func TestRequests(t *testing.T) {
	env, take := recorder(t)
	config := func(c cluster.ConfigRequest) cluster.Request { return cluster.Request{Config: &c} }
	set := func(name, value string) cluster.Request {
		return config(cluster.ConfigRequest{Set: map[string]string{name: value}})
	}
	const rule = "host all app 10.0.0.0/8 reject"
	for _, x := range []struct {
		op      cluster.Op
		args    string
		want    cluster.Request
		refusal string
	}{
		{op: "config set", args: "Work_Mem=64MB|TimeZone='Europe/Oslo'", want: config(cluster.ConfigRequest{Set: map[string]string{"work_mem": "64MB", "timezone": "Europe/Oslo"}})},
		{op: "config set", args: "work-mem|64MB", want: set("work_mem", "64MB")},
		{op: "config set", args: "work_mem|=|64MB", want: set("work_mem", "64MB")},
		{op: "config set", args: "work_mem|TO|'64MB'", want: set("work_mem", "64MB")},
		{op: "config set", args: "work_mem = \"64MB\"", want: set("work_mem", "64MB")},
		{op: "config set", args: "temp_file_limit|-1|--timeout|9s", want: set("temp_file_limit", "-1")},
		{op: "config set", args: "archive_command|push --key=k", want: set("archive_command", "push --key=k")},
		{op: "config set", args: "app.text='it''s '", want: set("app.text", "it's ")},
		{op: "config set", args: "log_line_prefix=%m [%p] ", want: set("log_line_prefix", "%m [%p] ")},
		{op: "config set", args: "archive_command='a' 'b'", want: set("archive_command", "'a' 'b'")},
		{op: "config set", args: `search_path="My Schema"`, want: set("search_path", `"My Schema"`)},
		{op: "config set", args: "shared_preload_libraries=", want: set("shared_preload_libraries", "")},
		{op: "config set", refusal: "name a setting"},
		{op: "config set", args: "work_mem", refusal: "is not NAME=VALUE"},
		{op: "config set", args: "search_path=a,|b", refusal: `"b" is not NAME=VALUE`},
		{op: "config set", args: "a=1|A=2", refusal: "a is given twice"},
		{op: "config set", args: "a;b=1", refusal: "not the name of a setting"},
		{op: "config set", args: "pg_hba.conf=x", refusal: "pgquorum hba add"},
		{op: "config reset", args: "DateStyle|work_mem", want: config(cluster.ConfigRequest{Reset: []string{"datestyle", "work_mem"}})},
		{op: "config reset", args: "--node|PG3", want: cluster.Request{Target: "pg3", Config: &cluster.ConfigRequest{}}},
		{op: "config reset", args: "work_mem|--node=", refusal: "for flag --node: the name of the node is empty"},
		{op: "config reset", refusal: "name the settings"},
		{op: "config rollback", want: config(cluster.ConfigRequest{})},
		{op: "config rollback", args: "3", want: config(cluster.ConfigRequest{Version: 3})},
		{op: "config rollback", args: "0", refusal: "is not a version"},
		{op: "hba add", args: rule, want: config(cluster.ConfigRequest{Rule: rule})},
		{op: "hba add", args: "host|my db|all|all|md5|--at|3", want: config(cluster.ConfigRequest{Rule: `host "my db" all all md5`, Number: 3})},
		{op: "hba add", args: rule + "|--at|-1", refusal: "not the number of a rule"},
		{op: "hba add", args: rule + "\n" + rule, refusal: "one rule at a time"},
		{op: "hba add", args: "# nothing", refusal: "give the rule"},
		{op: "hba remove", args: "2", want: config(cluster.ConfigRequest{Number: 2})},
		{op: "hba remove", args: strings.ReplaceAll(rule, " ", "|"), want: config(cluster.ConfigRequest{Rule: rule})},
		{op: "hba remove", args: "2|3", refusal: "one number at a time"},
		{op: "restart", args: "pg2", want: cluster.Request{Target: "pg2"}},
		{op: "restart", args: "--cancel", want: cluster.Request{Cancel: true}},
		{op: "restart", args: "|--timeout=1s", refusal: "the name of the node is empty"},
		{op: "reinit", args: "pg3|--no-wait|--may-lose-commits", want: cluster.Request{Target: "pg3", MayLose: true}},
		{op: "rotate-keys", args: "--finish", want: cluster.Request{Finish: true}},
		{op: "switchover", args: "pg2|--at|2100-01-01 01:00+01:00", want: cluster.Request{Target: "pg2", At: 4102444800000}},
		{op: "switchover", args: "--cancel", want: cluster.Request{Cancel: true}},
		{op: "switchover", args: "--cancel|pg2", refusal: "takes no node"},
		{op: "switchover", args: "--at=", refusal: "give a time such as"},
		{op: "switchover", args: "--at|2020-01-01 03:00", refusal: "has passed"},
		{op: "switchover", args: "--scheduled|now", refusal: "not defined: --scheduled\nUse --at."},
		{op: "switchover", args: "-x", refusal: "not defined: -x\n"},
		{op: "switchover", args: "-timeout|x", refusal: "for flag -timeout: "},
	} {
		c, out := call(env)
		if x.args != "" {
			c.Args = strings.Split(x.args, "|")
		}
		code, got := Command(x.op)(t.Context(), c), take()
		x.want.Op = x.op
		if x.refusal != "" && (code != exitUsage || got != nil || !strings.Contains(out.String(), x.refusal)) ||
			x.refusal == "" && (code != exitOK || !reflect.DeepEqual(got, &x.want) || out.String() != "accepted\n") {
			sent, _ := json.Marshal(got)
			t.Errorf("%s %q: code %d, sent %s: %s", x.op, x.args, code, sent, out)
		}
	}
}

// configuredCluster is a node of a cluster with a history, in which pg3 has values of its own.
func configuredCluster(t *testing.T) map[string]string {
	const all, reject = "host all all all md5", "host all guest all reject"
	setting := func(name string, from, to *string) status.ConfigChange {
		return status.ConfigChange{File: "postgresql.auto.conf", Name: name, Old: from, New: to}
	}
	version := func(n uint64, how string, changes ...status.ConfigChange) status.ConfigVersion {
		return status.ConfigVersion{Version: n, At: "2026-12-30T02:00:00.000Z", By: "pg1", How: how, Changes: changes}
	}
	history := []status.ConfigVersion{
		version(1, "the first"),
		version(4, "config set", setting("work_mem", nil, new("8MB")), setting("jit", nil, new("off"))),
		version(5, "hba add", status.ConfigChange{File: "pg_hba.conf", New: new(reject)}),
		version(6, "ALTER SYSTEM", setting("work_mem", new("8MB"), new("64MB")), setting("jit", new("off"), nil)),
		version(7, "hba remove", status.ConfigChange{File: "pg_hba.conf", Old: new(reject)}),
	}
	return node(t, func(w http.ResponseWriter, r *http.Request) {
		c := cluster.NodeConfig{Node: "pg2", Version: 7, HBA: cluster.NodeFile{Path: "/d/pg_hba.conf", Source: cluster.SourceClusterFile, Rules: []string{all}}}
		if name := r.URL.Query().Get("node"); name != "" {
			c.Node = cluster.NodeName(name)
		}
		c.Settings = []cluster.NodeSetting{
			{Name: "app.text", Value: "a\x1b[2J\nb", Source: cluster.SourceClusterFile},
			{Name: "port", Value: string(c.Node), Source: cluster.SourceNodeFile},
			{Name: "shared_buffers", Value: "1GB", Source: cluster.SourceClusterAuto, Pending: true, InEffect: "128MB"},
		}
		if c.Node == "pg3" {
			c.Settings = append(c.Settings, cluster.NodeSetting{Name: "work_mem", Value: "1MB", Source: cluster.SourceCommandLine})
			c.HBA.Source, c.HBA.Rules = cluster.SourceNodeFile, []string{reject, all}
		}
		switch {
		case r.URL.Path == status.PathStatus:
			answer(http.StatusOK, docs()["healthy"])(w, r)
		case r.URL.Path == status.PathConfigHistory:
			answer(http.StatusOK, history)(w, r)
		case c.Node == "pg9":
			answer(http.StatusConflict, status.Outcome{Message: "pg9 is not a member"})(w, r)
		default:
			answer(http.StatusOK, c)(w, r)
		}
	})
}

func TestReadConfig(t *testing.T) {
	env := configuredCluster(t)
	for _, x := range []struct {
		command func(context.Context, Call) int
		args    string
		code    int
		want    string
	}{
		{ConfigShow, "Shared_Buffers jit app.text", 0, `pg2, with version 7 of the cluster's configuration

NAME            SOURCE                 VALUE
shared_buffers  cluster, ALTER SYSTEM  1GB  (pending restart; in effect: 128MB)
jit             default                (not set)
app.text        cluster, file          "a?[2J\nb"
`},
		{ConfigShow, "--node pg9", 1, "pgquorum: pg9 is not a member\n"},
		{HBAList, "", 0, "/d/pg_hba.conf on pg2 (cluster, file)\n  1  host all all all md5\n"},
		{HBAList, "--node pg3", 0, `/d/pg_hba.conf on pg3 (node, file)
  1  host all guest all reject
  2  host all all all md5
This file belongs to pg3 alone. hba add and hba remove change the cluster's, whose numbers may differ.
`},
		{ConfigDiff, "", 0, `pg_hba.conf
  pg1, pg2 (cluster, file):
      host all all all md5
  pg3 (node, file):
    + host all guest all reject
      host all all all md5
work_mem
  pg1, pg2 (default): (not set)
  pg3 (node, command line): 1MB
`},
		{ConfigDiff, "1", 0, "From version 1 to version 7:\n  postgresql.auto.conf: work_mem: (not set) -> 64MB\n"},
		{ConfigDiff, "6 4", 0, `From version 6 to version 4:
  pg_hba.conf: - host all guest all reject
  postgresql.auto.conf: jit: (not set) -> off
  postgresql.auto.conf: work_mem: 64MB -> 8MB
`},
		{ConfigDiff, "7", 0, "Versions 7 and 7 have the same settings and rules.\n"},
		{ConfigDiff, "2", 1, "pgquorum: there is no version 2: pgquorum config history lists those that are kept\n"},
		{ConfigHistory, "", 0, `VERSION  AT (UTC)             BY   HOW
1        2026-12-30 02:00:00  pg1  the first
4        2026-12-30 02:00:00  pg1  config set
  since version 1; those between are no longer kept:
  postgresql.auto.conf: work_mem: (not set) -> 8MB
  postgresql.auto.conf: jit: (not set) -> off
5        2026-12-30 02:00:00  pg1  hba add
  pg_hba.conf: + host all guest all reject
6        2026-12-30 02:00:00  pg1  ALTER SYSTEM
  postgresql.auto.conf: work_mem: 8MB -> 64MB
  postgresql.auto.conf: jit: off -> (not set)
7        2026-12-30 02:00:00  pg1  hba remove
  pg_hba.conf: - host all guest all reject
`},
	} {
		c, out := call(env, strings.Fields(x.args)...)
		if code := x.command(t.Context(), c); code != x.code || out.String() != x.want {
			t.Errorf("%q: code %d:\n%s\nwant\n%s", x.args, code, out, x.want)
		}
	}
}

func TestConfigJSON(t *testing.T) {
	env := configuredCluster(t)
	for _, x := range []struct {
		command    func(context.Context, Call) int
		args, want string
	}{
		{ConfigShow, "shared_buffers", `"settings":[{"name":"shared_buffers","value":"1GB","source":"cluster,ALTERSYSTEM","pending_restart":true,"in_effect":"128MB"}]`},
		{HBAList, "", `"rules":["hostallallallmd5"]`},
		{ConfigDiff, "", `"pg3":{"value":"1MB","source":"node,commandline"}}}],"unreachable":[]}`},
		{ConfigDiff, "7", `{"from":7,"to":7,"changes":[]}`},
		{ConfigHistory, "", `"name":"work_mem","old":"8MB","new":"64MB"`},
	} {
		c, out := call(env, strings.Fields(x.args+" --json")...)
		if code := x.command(t.Context(), c); code != exitOK || !json.Valid(out.Bytes()) || !strings.Contains(strings.Join(strings.Fields(out.String()), ""), x.want) {
			t.Errorf("%s: code %d: %s", x.want, code, out)
		}
	}
}

func TestCompleteConfig(t *testing.T) {
	env := configuredCluster(t)
	var specs []command.Spec
	for _, name := range []cluster.Op{"config show", "config diff", "hba list", "switchover", "completion"} {
		specs = append(specs, command.Named(name))
	}
	complete := func(ctx context.Context, c Call) int { return c.complete(ctx, specs) }
	for typed, want := range map[string]string{
		"config ": "diff show", "config show s": "shared_buffers", "config show --node ": "pg1 pg2 pg3", "config diff ": "1 4 5 6 7",
		"hba list ": "", "switchover --at ": "", "switchover --cancel --a": "--at", "help config ": "diff show", "help switchover ": "", "completion ": "bash zsh",
	} {
		c, out := call(env, append([]string{"words"}, strings.Split(typed, " ")...)...)
		if complete(t.Context(), c); strings.Join(strings.Fields(out.String()), " ") != want {
			t.Errorf("%q: %q, want %q", typed, out, want)
		}
	}
}

// withConfig adds the situations of the configuration to those of the golden tables.
func withConfig() map[string]status.Doc {
	d := docs()["healthy"]
	pending := []string{"max_connections", "some_extension." + strings.Repeat("long_", 10) + "name"}
	d.Members[0].Config = &status.MemberConfig{Version: 7, PendingRestart: pending, Refused: "wal_level = minimal would stop replication"}
	d.Members[1].Config = &status.MemberConfig{Version: 7, PendingRestart: pending, Raised: map[string]int{"max_connections": 200}}
	d.Members[2].Config = &status.MemberConfig{Version: 6, Held: []string{"shared_preload_libraries"}, HeldWhy: `could not access file "x"`, Invalid: "syntax error in line 3"}
	d.Config = &status.Config{Version: 7, Differences: []status.Difference{{Name: "work_mem", Values: map[string]string{"pg1": "", "pg2": "", "pg3": "1MB"}}}}
	d.Restart = &status.Restart{Turns: []string{"pg3"}, Failure: "Postgres does not start on pg3"}
	d.Scheduled = &status.Scheduled{At: "2026-12-30T03:00:00.000Z", From: "pg1"}

	restarting := docs()["healthy"]
	restarting.Restart, restarting.Switchover = &status.Restart{Running: true, Turns: []string{"pg2", "pg3", "pg1"}}, "writing a checkpoint"
	return map[string]status.Doc{"config": d, "restarting": restarting}
}

func TestReplacedVolumeCountsOnce(t *testing.T) {
	d := docs()["healthy"]
	d.Redundant, d.Members[2] = false, status.Member{Name: "pg3", Role: status.RoleStandby, State: status.StateUnreachable}
	d.Members = append(d.Members, status.Member{Name: "pg3", Role: status.RoleLearner, State: status.StateCloning, Linked: true})
	if got := verdict.Of(d).Redundant; got != "no, 1 of 2 standbys stream" {
		t.Error(got)
	}
}

func TestStreamingIsNoReasonToWait(t *testing.T) {
	d := docs()["healthy"]
	d.Redundant = false
	if got := (Call{}).obstacleToRedundancy(d); !strings.Contains(got, "not all are ready") {
		t.Error(got)
	}
}
