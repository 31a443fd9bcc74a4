// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
)

// Package command describes the arguments of every command, and this file finds the code that runs one. Most only send
// a request to the node, and share runRequest. A command is a function from a Call to an exit code.

// handlers are the commands that do more than send a request and print the response.
func handlers() map[cluster.Op]func(context.Context, Call) int {
	return map[cluster.Op]func(context.Context, Call) int{
		"status": Status, "doctor": Doctor, "history": History, "explain": Explain, "discarded": Discarded, "client": BackendClient,
		"report": Report, "psql": Psql, "dump": dump, "health": Health, "ca": CA, "completion": completion, cluster.OpVerify: verify,
		"config show": ConfigShow, "config diff": ConfigDiff, "config history": ConfigHistory, "hba list": HBAList,
		"store put": storePut, "store get": storeGet, "store delete": storeDelete, "store list": storeList, "store watch": storeWatch,
	}
}

// Command returns the command of this name, such as "config set".
func Command(name cluster.Op) func(context.Context, Call) int {
	if handler := handlers()[name]; handler != nil {
		return handler
	}
	return func(ctx context.Context, c Call) int { return c.runRequest(ctx, command.Named(name)) }
}

// parse parses the arguments of a command. If done is true, it must exit with code.
func (c Call) parse(name cluster.Op) (a command.Args, code int, done bool) {
	return c.parseFor(command.Named(name))
}

func (c Call) parseFor(s command.Spec) (a command.Args, code int, done bool) {
	a, err := s.Parse(c.Args, time.Now())
	switch {
	case errors.Is(err, command.ErrHelp):
		s.Help = cmp.Or(c.Help, s.Help)
		if c.Examples != "" {
			s.Examples = nil
		}
		fmt.Fprint(c.Stdout, s.HelpText(), c.Examples)
		return nil, exitOK, true
	case err != nil:
		return nil, c.usageError(s, err), true
	}
	return a, exitOK, false
}

// usageError reports arguments that make no sense.
func (c Call) usageError(s command.Spec, err error) int {
	fmt.Fprintf(c.Stderr, "pgquorum: %v\n%s", err, s.Usage())
	return exitUsage
}
