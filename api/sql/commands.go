// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/cluster"
)

var (
	optionalNode   = argument{"node", "text", "NULL"}
	requiredNode   = argument{name: "node", kind: "text"}
	mayLoseCommits = argument{"may_lose_commits", "boolean", "false"}
	ruleNumber     = argument{"number", "bigint", "NULL"}
)

// valueAt returns an argument of a call. One that was omitted is NULL.
func valueAt(values []value, i int) value {
	if i < len(values) {
		return values[i]
	}
	return value{null: true}
}

// commandFunctions builds the functions for an operator command. --at and --cancel have functions of their own: a new
// argument would take the grants from a released function.
func commandFunctions(o cluster.Operation) []function {
	list := []function{commandFunction(o.Op, nameOf(o), helpOf(o), commandArguments(o))}
	if o.Schedules {
		list = append(list, commandFunction(o.Op, nameOf(o)+"_at", "schedule a "+nameOf(o),
			[]argument{{name: "at", kind: "timestamptz"}, optionalNode, {"may_lose_slots", "boolean", "false"}}))
	}
	if o.Cancels {
		which := "running "
		if o.Schedules {
			which = "scheduled "
		}
		list = append(list, startingFunction(nameOf(o)+"_cancel", "cancel the "+which+nameOf(o), nil, func([]value) (cluster.Request, error) {
			return cluster.Request{Op: o.Op, Cancel: true}, nil
		}))
	}
	return list
}

func commandArguments(o cluster.Operation) []argument {
	switch {
	case o.Op == cluster.OpConfigSet:
		return []argument{{name: "name", kind: "text"}, {name: "value", kind: "text"}}
	case o.Op == cluster.OpConfigReset:
		return []argument{{"name", "text", "NULL"}, optionalNode}
	case o.Op == cluster.OpConfigRollback:
		return []argument{{"version", "bigint", "NULL"}}
	case o.Op == cluster.OpHBAAdd:
		return []argument{{name: "rule", kind: "text"}, ruleNumber}
	case o.Op == cluster.OpHBARemove:
		return []argument{{"rule", "text", "NULL"}, ruleNumber}
	case o.Target:
		return []argument{optionalNode}
	case o.Names && o.Loses:
		return []argument{requiredNode, mayLoseCommits}
	case o.Names:
		return []argument{requiredNode}
	case o.Asks:
		return []argument{{name: "id", kind: "text"}}
	case o.Loses:
		return []argument{mayLoseCommits}
	case o.Finishes:
		return []argument{{"finish", "boolean", "false"}}
	}
	return nil
}

// commandFunction builds a function that makes a request from its arguments, by their names.
func commandFunction(op cluster.Op, name, help string, arguments []argument) function {
	return startingFunction(name, help, arguments, func(values []value) (cluster.Request, error) {
		return newRequest(op, func(name string) (value, bool) {
			i := slices.IndexFunc(arguments, func(a argument) bool { return a.name == name })
			if i < 0 {
				return value{null: true}, false
			}
			return valueAt(values, i), true
		})
	})
}

// startingFunction builds a function that starts an operation.
func startingFunction(name, help string, arguments []argument, request func([]value) (cluster.Request, error)) function {
	return function{name: name, help: help, arguments: arguments, columns: columns(reflect.TypeFor[Operation]()), rows: func(s *Server, who string, values []value) (any, error) {
		if slices.ContainsFunc(values, func(v value) bool { return !utf8.ValidString(v.text) }) {
			return nil, errors.New("an argument is not valid UTF8: call the function in a database with that encoding")
		}
		r, err := request(values)
		if err != nil {
			return nil, err
		}
		return s.startOperation(who, r)
	}}
}

// newRequest makes the request for an operation. named returns an argument, and whether the function has it.
func newRequest(op cluster.Op, named func(string) (value, bool)) (r cluster.Request, err error) {
	get := func(name string) value { v, _ := named(name); return v }
	r = cluster.Request{
		Op: op, Target: cluster.NodeName(get("node").orEmpty()), Transaction: get("id").orEmpty(),
		MayLose: get("may_lose_commits").isTrue(), MayLoseSlots: get("may_lose_slots").isTrue(), Finish: get("finish").isTrue(),
	}
	if at, scheduled := named("at"); scheduled {
		if at.null { // without a time, the request would switch over now
			return r, errors.New("the time must not be null")
		}
		r.At, err = api.ParseSchedule(at.text)
		return r, err
	}
	if node := get("node"); !node.null && node.text == "" && (op == cluster.OpRestart || op == cluster.OpConfigReset) {
		return r, errors.New("the name of the node is empty: leave it out to mean the whole cluster")
	}
	switch op {
	case cluster.OpConfigSet, cluster.OpConfigReset:
		r.Config, err = settingRequest(r, get("name"), get("value"))
	case cluster.OpConfigRollback:
		r.Config = &cluster.ConfigRequest{}
		if v := get("version"); !v.null {
			if r.Config.Version, err = strconv.ParseUint(v.text, 10, 64); err != nil || r.Config.Version == 0 {
				err = fmt.Errorf("%q is not a version: see config_history()", v.text)
			}
		}
	case cluster.OpHBAAdd, cluster.OpHBARemove:
		return ruleRequest(op, get("rule"), get("number"))
	default:
	}
	return r, err
}

func settingRequest(r cluster.Request, name, setting value) (*cluster.ConfigRequest, error) {
	switch {
	case r.Op == cluster.OpConfigReset && name.null && r.Target != "":
		return &cluster.ConfigRequest{}, nil
	case name.orEmpty() == "":
		return nil, errors.New("name the setting")
	case r.Op == cluster.OpConfigReset:
		return &cluster.ConfigRequest{Reset: []string{name.text}}, nil
	case setting.null:
		return nil, errors.New("a value may be empty, but not null: config_reset() removes a setting")
	}
	return &cluster.ConfigRequest{Set: map[string]string{name.text: setting.text}}, nil
}

func ruleRequest(op cluster.Op, rule, number value) (cluster.Request, error) {
	if number.null {
		return api.RuleRequest(op, rule.orEmpty(), nil)
	}
	n, err := strconv.Atoi(number.text)
	if err != nil {
		return cluster.Request{}, fmt.Errorf("%q is not the number of a rule: see hba_list()", number.text)
	}
	return api.RuleRequest(op, rule.orEmpty(), &n)
}
