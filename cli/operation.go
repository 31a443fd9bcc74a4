// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

const requestTimeout = 5 * time.Minute

// OperationCommand returns the command for an operation. It sends the request to the node, and waits for the result.
func OperationCommand(o cluster.Operation) func(context.Context, Call) int {
	if o.Op == cluster.OpBackup {
		return func(ctx context.Context, c Call) int { return c.backup(ctx) }
	}
	return func(ctx context.Context, c Call) int { return c.runOperation(ctx, o) }
}

func (c Call) runOperation(ctx context.Context, o cluster.Operation) int {
	usage, most := string(o.Op), 0
	switch {
	case o.Target:
		usage, most = usage+" [NODE]", 1
	case o.Names:
		usage, most = usage+" NODE", 1
	case o.Asks:
		usage, most = usage+" ID", 1
	case o.Old:
		usage, most = usage+" [CLUSTER]", 1
	}
	r := cluster.Request{Op: o.Op}
	var timeout time.Duration
	rest, code, done := c.parse(usage, most, func(fs *flag.FlagSet) {
		fs.DurationVar(&timeout, "timeout", requestTimeout, "how long to wait for the result")
		if o.Ends {
			fs.BoolVar(&r.Undo, "undo", false, "roll back the last upgrade; without --may-lose-commits, only show what would be lost")
			fs.BoolVar(&r.Finish, "finish", false, "delete the rollback copy of the last upgrade")
		}
		if o.Slots {
			fs.BoolVar(&r.MayLoseSlots, "may-lose-slots", false, "switch over even if the new primary lacks logical replication slots")
		}
		if o.Loses {
			fs.BoolVar(&r.MayLose, "may-lose-commits", false, lossFlagHelp(o.Op))
		}
	})
	if done {
		return code
	}
	switch {
	case r.Undo && r.Finish:
		fmt.Fprintln(c.Stderr, "pgquorum upgrade: give --undo or --finish, not both")
		return exitUsage
	case len(rest) == 0 && o.Names:
		fmt.Fprintf(c.Stderr, "usage: pgquorum %s\n", usage)
		return exitUsage
	case len(rest) == 0:
	case o.Target, o.Names:
		r.Target = cluster.NameOf(rest[0])
	case o.Old:
		r.Old = rest[0]
	default:
		r.Transaction = rest[0]
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if o.Ends && !r.Undo && !r.Finish {
		fmt.Fprintln(c.Stderr, "If an upgrade can begin, a standby does a dry run first. `pgquorum status` shows the progress.")
	}
	text, err := c.sendRequest(ctx, r, timeout)
	if err != nil {
		return c.fail(err)
	}
	fmt.Fprintln(c.Stdout, text)
	return exitOK
}

// sendRequest sends a request to the node, and returns the result message. timeout is that of ctx.
func (c Call) sendRequest(ctx context.Context, r cluster.Request, timeout time.Duration) (string, error) {
	var out status.Outcome
	code, err := c.client().do(ctx, http.MethodPost, status.PathRequest, r, &out)
	switch {
	case err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded):
		return "", fmt.Errorf("no result after %s; the %s may still complete: see pgquorum status", timeout, r.Op)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET):
		return "", fmt.Errorf("this node stopped before the %s finished, which may still complete: run pgquorum status on another node", r.Op)
	case err != nil:
		return "", err
	case code != http.StatusOK || !out.OK:
		return "", fmt.Errorf("%s: %s", r.Op, cmp.Or(out.Message, fmt.Sprintf("refused with code %d", code)))
	}
	text := cmp.Or(out.Message, string(r.Op)+" done")
	if out.DurationMS >= 10 && !strings.Contains(text, "To do it: ") { // such a message ends with a command to copy
		text += " (" + seconds(out.DurationMS) + ")"
	}
	return text, nil
}

// lossFlagHelp returns the help of --may-lose-commits for an operation.
func lossFlagHelp(op cluster.Op) string {
	switch op {
	case cluster.OpUpgrade:
		return "with --undo: discard everything written since the upgrade"
	case cluster.OpMakeRoom:
		return "delete the data even if it may hold commits that no other node has"
	default:
		return "continue without the acknowledged commits that only lost nodes have"
	}
}
