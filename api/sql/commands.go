// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"cmp"
	"errors"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/pgquorum/pgquorum/cluster/command"
)

// Package command describes each of an operator's commands once. This file makes SQL functions of those descriptions,
// such as pgquorum.switchover(), so that SQL validates its arguments as the command line does. A call starts the
// command, and returns one row, an Operation, by whose id the caller can ask for the result later.

// valueAt returns an argument of a call. One that was omitted is NULL.
func valueAt(values []value, i int) value {
	if i < len(values) {
		return values[i]
	}
	return value{null: true}
}

// placeholder matches the words of a command's help that stand for its arguments.
const placeholder = `[A-Z]{2,}`

// commandFunction builds one of a command's functions.
func commandFunction(spec command.Spec, of command.Function) function {
	f := function{name: spec.FunctionName(of), help: cmp.Or(of.Help, regexp.MustCompile(placeholder).ReplaceAllStringFunc(spec.Help, strings.ToLower))}
	for _, p := range of.Params {
		f.arguments = append(f.arguments, argumentFor(p))
	}
	if spec.Build == nil { // the commands of the key-value store make no cluster.Request
		return storeFunction(spec.Op, f)
	}
	f.columns = columns(reflect.TypeFor[Operation]())
	f.rows = func(s *Server, who string, values []value) (any, error) {
		a, err := argsOf(of, values)
		if err != nil {
			return nil, err
		}
		r, err := spec.Request(a)
		if err != nil {
			return nil, err
		}
		return s.startOperation(who, r)
	}
	return f
}

func argumentFor(p command.Param) argument {
	_, kind := p.Kind.Types()
	switch {
	case p.Missing != "": // it is required, so it has no default
		return argument{p.Name, kind, ""}
	case p.Kind == command.KindBool:
		return argument{p.Name, kind, "false"}
	}
	return argument{p.Name, kind, cmp.Or(p.SQLDefault, "NULL")}
}

// argsOf converts the values of a call. NULL leaves an argument out.
func argsOf(f command.Function, values []value) (a command.Args, err error) {
	a = command.Args{}
	for i, p := range f.Params {
		switch v := valueAt(values, i); {
		case v.null:
		case !utf8.ValidString(v.text):
			err = errors.New("an argument is not valid UTF8: call the function in a database with that encoding")
		case p.Kind == command.KindBool:
			err = a.Add(p, strconv.FormatBool(v.isTrue()))
		default:
			err = a.Add(p, v.text)
		}
		if err != nil {
			return nil, err
		}
	}
	if f.Implies != nil { // the function stands for a flag, as switchover_cancel() does for --cancel
		err = a.Add(*f.Implies, "true")
	}
	return a, errors.Join(err, a.Require(f.Params))
}
