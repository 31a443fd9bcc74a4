// SPDX-License-Identifier: Apache-2.0

// Names of earlier releases. They keep programs compiling that were written against them.

package cli

import (
	"context"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/command"
)

// Deprecated: Use [Command].
func Order(o cluster.Operation) func(context.Context, Call) int { return OperationCommand(o) }

// Deprecated: Use [Command].
func OperationCommand(o cluster.Operation) func(context.Context, Call) int { return Command(o.Op) }

// Deprecated: Use [Command].
func Store(o cluster.Operation) func(context.Context, Call) int {
	if !strings.HasPrefix(string(o.Op), "store ") {
		return nil
	}
	return handlers()[o.Op]
}

// Deprecated: Use Command("completion").
func Completion(commands map[string]func(context.Context, Call) int) func(context.Context, Call) int {
	var specs []command.Spec
	for name := range commands {
		specs = append(specs, command.Named(cluster.Op(name)))
	}
	return func(ctx context.Context, c Call) int { return c.complete(ctx, specs) }
}

// Deprecated: Each command prints its own help.
func Help(does, usage string) string {
	return command.Spec{Op: cluster.Op(usage), Help: does}.HelpText()
}

// Deprecated: Each command parses its own flags.
func WithJSONFlag(name string, run func(ctx context.Context, asJSON bool) int) func(context.Context, Call) int {
	return func(ctx context.Context, c Call) int {
		a, code, done := c.parseFor(command.Spec{Op: cluster.Op(name), Params: []command.Param{command.JSON}})
		if done {
			return code
		}
		return run(ctx, a.Bool(command.JSON))
	}
}
