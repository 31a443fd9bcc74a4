// SPDX-License-Identifier: Apache-2.0

package command

import (
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
)

// An operator can give most commands in three ways: on the command line, over HTTP and in SQL. So that these cannot
// disagree, each command is described once, as a Spec. An interface only collects the values of its Params into Args.
// Spec.Request then validates them, and makes the cluster.Request that a node executes. Help and completion come from
// the same Spec.

// Spec describes a command.
type Spec struct {
	Op       cluster.Op // its name, of one or two words
	Help     string     // also the comment of its SQL function
	Params   []Param
	Examples []Example // the first one stands for it in the help of its group

	// Words reads the positional arguments, if they are more than one word for each Param. Synopsis then describes them.
	Words    func(words []string, into Args) error
	Synopsis string
	// Verbatim commands get their arguments unparsed.
	Verbatim bool

	Route     string     // the method and path on the HTTP port; the body of a POST has the Params
	Functions []Function // in SQL
	ReadOnly  bool       // its functions change nothing, so a gateway (the clients' proxy) may repeat them

	// Build validates the combination of arguments, and makes the request that a node executes. It is nil if there is none.
	Build func(Args) (cluster.Request, error)
	// Slow requests take as long as the amount of data or WAL demands.
	Slow bool
	// Awaited requests leave the calling session alone, so their SQL function waits for the result.
	Awaited bool
}

// Example is a use of a command: its arguments as typed into a shell, and what it does.
type Example struct{ Args, Does string }

// Function is an SQL function of a command. A released one keeps its arguments, because a change would drop its grants. A
// new option therefore gets a function of its own.
type Function struct {
	Suffix  string // after the command's name
	Help    string // default: the command's
	Params  []Param
	Implies *Param // a Bool that the call sets
}

func function(params ...Param) []Function { return []Function{{Params: params}} }

// FunctionName returns the name of one of the command's functions in schema pgquorum.
func (s Spec) FunctionName(f Function) string {
	return strings.NewReplacer(" ", "_", "-", "_").Replace(string(s.Op)) + f.Suffix
}

// Has reports whether the command takes a parameter.
func (s Spec) Has(p Param) bool {
	return slices.ContainsFunc(s.Params, func(own Param) bool { return own.Name == p.Name })
}

// Request validates the arguments, from whichever interface they come, and returns the request.
func (s Spec) Request(a Args) (cluster.Request, error) {
	if err := a.Require(s.Params); err != nil {
		return cluster.Request{}, err
	}
	if s.Build == nil {
		return cluster.Request{}, errors.New("unknown command " + string(s.Op))
	}
	r, err := s.Build(a)
	r.Op = s.Op
	return r, err
}

// Section is a group of commands in the help.
type Section struct {
	Title    string
	Commands []Spec
}

// Sections returns the commands in the order of the help. Callers must not change the result.
var Sections = sync.OnceValue(func() []Section {
	return withFirst("Common commands", []cluster.Op{"init", "status", cluster.OpBackup, cluster.OpRestore, cluster.OpSwitchover}, []Section{
		{"Inspect the cluster", inspectCommands()},
		{"Manage the cluster", slices.Concat(manageCommands(), processCommands())},
		{"Read the data of an earlier time", pastCommands()},
		{"Configure Postgres", slices.Concat(configCommands(), hbaCommands())},
		{"Key-value store (works while Postgres is down)", StoreCommands()},
		{"For containers and scripts", containerCommands()},
	})
})

// withFirst moves some commands out of their sections, into a new one in front.
func withFirst(title string, ops []cluster.Op, sections []Section) []Section {
	all := []Section{{title, make([]Spec, len(ops))}}
	for _, section := range sections {
		rest := Section{Title: section.Title}
		for _, s := range section.Commands {
			if i := slices.Index(ops, s.Op); i >= 0 {
				all[0].Commands[i] = s
			} else {
				rest.Commands = append(rest.Commands, s)
			}
		}
		all = append(all, rest)
	}
	return all
}

// All returns all commands.
func All() (all []Spec) {
	for _, section := range Sections() {
		all = append(all, section.Commands...)
	}
	return all
}

// Named returns a command. One that does not exist has only its name.
func Named(op cluster.Op) Spec {
	for _, s := range All() {
		if s.Op == op {
			return s
		}
	}
	return Spec{Op: op}
}
