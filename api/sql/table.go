// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// The list of all functions that a node offers in SQL. The node's own SQL socket executes them from this list, and the
// declarations in the script of the pgquorum extension are generated from it. A function returns a slice of structs,
// whose JSON tags name the columns. Those in this file only read the node's view of the cluster, and never query
// Postgres. An epoch is the term of office of one primary.

// function is a set-returning SQL function.
type function struct {
	name, help string
	forMonitor bool // granted to pg_monitor
	needsUTF8  bool // its strings must round-trip, so it requires UTF8
	arguments  []argument
	columns    []column
	rows       func(s *Server, who string, values []value) (any, error) // a slice of structs
}

// argument is a function parameter. With a default, it may be omitted or NULL.
type argument struct{ name, kind, defaultValue string }

// functions lists all functions: status first, then commands, then the store. The help strings are part of the
// extension's script, so changing one needs a new version.
var functions = sync.OnceValue(func() []function {
	list := []function{
		viewFunction("status", "the cluster as this node sees it", nil, func(v *view.View, _ uint64) []status.Doc { return []status.Doc{api.Public(v)} }),
		viewFunction("members", "all nodes and their problems", nil, func(v *view.View, _ uint64) []status.Member { return api.Public(v).Members }),
		viewFunction("machines", "the address of each node's machine, if it is known", nil, machines),
		viewFunction("problems", "what is wrong with the cluster and its nodes", nil, problems),
		viewFunction("leader", "the raft leader, which need not be the primary", nil, leader),
		viewFunction("health", "whether this node serves or streams, and if not, why", nil, health),
		viewFunction("history", "failovers and switchovers, with cause and outage", nil, func(v *view.View, _ uint64) []status.Change { return api.Public(v).Changes }),
		viewFunction("events", "cluster decisions after this log index", bigintArgument("since", "0"), func(v *view.View, since uint64) []status.Event {
			return slices.DeleteFunc(api.Public(v).History, func(e status.Event) bool { return e.Index <= since })
		}),
		viewFunction("explain", "the steps of the last failover or switchover, or of that epoch", bigintArgument("epoch", "NULL"), explain),
		viewFunction("log_stats", "the applied raft log index of each node", nil, logStats),
		{
			name: "operation", help: "the state of a command", forMonitor: true, arguments: []argument{{name: "id", kind: "text"}}, columns: columns(reflect.TypeFor[Operation]()),
			rows: func(s *Server, _ string, values []value) (any, error) { return s.findOperation(values[0].text) },
		},
	}
	list = append(list, configFunctions()...)
	for _, spec := range command.All() {
		for _, f := range spec.Functions {
			list = append(list, commandFunction(spec, f))
		}
	}
	return list
})

func bigintArgument(name, standard string) []argument { return []argument{{name, "bigint", standard}} }

// viewFunction builds a function that reads the view. number is 0 if the argument is absent or NULL.
func viewFunction[T any](name, help string, arguments []argument, rows func(v *view.View, number uint64) []T) function {
	return function{name: name, help: help, forMonitor: true, arguments: arguments, columns: columns(reflect.TypeFor[T]()), rows: func(s *Server, _ string, values []value) (any, error) {
		n := uint64(0)
		if len(values) > 0 && !values[0].null {
			var err error
			if n, err = strconv.ParseUint(values[0].text, 10, 64); err != nil {
				return nil, fmt.Errorf("%q is not a valid number for %s", values[0].text, name)
			}
		}
		return rows(s.opt.Node.View(), n), nil
	}}
}

// resolveFunction resolves a statement's function and select list.
func resolveFunction(s statement) (*function, error) {
	list := functions()
	i := slices.IndexFunc(list, func(f function) bool { return f.name == s.function })
	if i < 0 {
		return nil, fmt.Errorf("there is no function %s", s.function)
	}
	f := list[i]
	needed := len(slices.DeleteFunc(slices.Clone(f.arguments), func(a argument) bool { return a.defaultValue != "" }))
	if n := len(s.values); n < needed || n > len(f.arguments) {
		return nil, errors.New("the function is " + f.String())
	}
	if len(s.columns) == 0 {
		return &f, nil
	}
	all := f.columns
	f.columns = nil
	for _, name := range s.columns {
		i := slices.IndexFunc(all, func(c column) bool { return c.name == name })
		if i < 0 {
			return nil, fmt.Errorf("%s has no column %s", f.name, name)
		}
		f.columns = append(f.columns, all[i])
	}
	return &f, nil
}

// String returns the signature, such as switchover([node]).
func (f function) String() string {
	var names []string
	for _, a := range f.arguments {
		if a.defaultValue != "" {
			a.name = "[" + a.name + "]"
		}
		names = append(names, a.name)
	}
	return f.name + "(" + strings.Join(names, ", ") + ")"
}

// help lists all functions.
func help() string {
	var b strings.Builder
	for _, f := range functions() {
		fmt.Fprintf(&b, "\n  %-30s %s", f, f.help)
	}
	return "Available functions:" + b.String()
}

// problemRow is a problem without its detail.
type problemRow struct {
	Code     cluster.ProblemCode `json:"code"`
	Severity cluster.Severity    `json:"severity"`
	Node     cluster.NodeName    `json:"node"`
	Summary  string              `json:"summary"`
	Remedy   string              `json:"remedy"`
}

func problems(v *view.View, _ uint64) (rows []problemRow) {
	for _, p := range api.Public(v).Problems {
		rows = append(rows, problemRow{p.Code, p.Severity, p.Node, p.Summary, p.Remedy})
	}
	return rows
}

type leaderRow struct {
	Leader string `json:"leader"`
}

func leader(v *view.View, _ uint64) []leaderRow {
	if name := api.Public(v).Leader; name != "" {
		return []leaderRow{{name}}
	}
	return nil
}

type healthRow struct {
	Node   string `json:"node"`
	Ready  bool   `json:"ready"`
	Reason string `json:"reason"`
}

func health(v *view.View, _ uint64) []healthRow {
	o := api.Ready(v)
	return []healthRow{{string(v.Name), o.OK, o.Message}}
}

// explainRow is one event of a change of primary.
type explainRow struct {
	At      string          `json:"at"`
	What    string          `json:"what"`
	Detail  string          `json:"detail"`
	Rule    string          `json:"rule"`
	Timings []status.Timing `json:"timings"`
	Reports []string        `json:"reports"`
}

func explain(v *view.View, epoch uint64) []explainRow {
	d := api.Public(v)
	if epoch == 0 {
		epoch = d.Epoch
	}
	var out []explainRow
	for _, e := range d.History {
		if e.Epoch == epoch {
			out = append(out, explainRow{e.At, e.What, e.Detail, e.Rule, e.Timings, e.Reports})
		}
	}
	return out
}

type machineRow struct {
	Node    string `json:"node"`
	Address string `json:"address"`
}

func machines(v *view.View, _ uint64) (out []machineRow) {
	for _, m := range api.Public(v).Members {
		out = append(out, machineRow{m.Name, m.Machine})
	}
	return out
}

// logStatsRow is a member's position in the raft log.
type logStatsRow struct {
	Node    string  `json:"node"`
	Leads   bool    `json:"leads"`
	Votes   bool    `json:"votes"`
	Term    *uint64 `json:"term"`    // null for other nodes
	Applied *uint64 `json:"applied"` // index of the last applied entry; null: unknown
}

func logStats(v *view.View, _ uint64) []logStatsRow {
	if v.State == nil {
		return nil
	}
	var out []logStatsRow
	for _, m := range v.State.Members {
		a := logStatsRow{Node: string(m.Name), Leads: m.Inc == v.Leader, Votes: v.State.IsVoter(m.Inc)}
		s, _ := v.StatusOf(m.Inc)
		if m.Inc == v.Self {
			a.Term, a.Applied = &v.Term, &v.Applied
		} else if s != nil {
			a.Applied = &s.RaftMatch
		}
		out = append(out, a)
	}
	return out
}
