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

const orderTimeout = 5 * time.Minute

// Order makes the command for an operation: it gives the order to the node and waits for the outcome.
func Order(o cluster.Operation) func(context.Context, Call) int {
	if o.Op == cluster.OpBackup {
		return func(ctx context.Context, c Call) int { return c.backup(ctx) }
	}
	return func(ctx context.Context, c Call) int { return c.order(ctx, o) }
}

func (c Call) order(ctx context.Context, o cluster.Operation) int {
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
		fs.DurationVar(&timeout, "timeout", orderTimeout, "how long to wait for the outcome")
		if o.Ends {
			fs.BoolVar(&r.Undo, "undo", false, "go back to the data from before the last upgrade; without --may-lose-commits, only say what would be lost")
			fs.BoolVar(&r.Finish, "finish", false, "let the data from before the last upgrade go")
		}
		if o.Slots {
			fs.BoolVar(&r.MayLoseSlots, "may-lose-slots", false, "hand over although the next primary lacks logical replication slots")
		}
		if o.Loses {
			fs.BoolVar(&r.MayLose, "may-lose-commits", false, loss(o.Op))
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
		fmt.Fprintln(c.Stderr, "If an upgrade can begin, a standby tries it first. `pgquorum status` shows how far it is.")
	}
	text, err := c.give(ctx, r, timeout)
	if err != nil {
		return c.fail(err)
	}
	fmt.Fprintln(c.Stdout, text)
	return exitOK
}

// give sends an order to the node, and returns the outcome in words. timeout is that of ctx.
func (c Call) give(ctx context.Context, r cluster.Request, timeout time.Duration) (string, error) {
	var out status.Outcome
	code, err := c.client().do(ctx, http.MethodPost, status.PathRequest, r, &out)
	switch {
	case err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded):
		return "", fmt.Errorf("no outcome after %s; the %s may still be carried out: see pgquorum status", timeout, r.Op)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET):
		return "", fmt.Errorf("this node ended before it had the outcome of the %s, which may still be carried out: pgquorum status on another node tells", r.Op)
	case err != nil:
		return "", err
	case code != http.StatusOK || !out.OK:
		return "", fmt.Errorf("%s: %s", r.Op, cmp.Or(out.Message, fmt.Sprintf("refused with code %d", code)))
	}
	text := cmp.Or(out.Message, string(r.Op)+" done")
	if out.DurationMS >= 10 && !strings.Contains(text, "To do it: ") { // that ends with a command, which is copied
		text += " (" + seconds(out.DurationMS) + ")"
	}
	return text, nil
}

func seconds(ms int64) string { return fmt.Sprintf("%.2f s", float64(ms)/1000) }

// loss says what --may-lose-commits allows to an order.
func loss(op cluster.Op) string {
	switch op {
	case cluster.OpUpgrade:
		return "with --undo: give up all that was written since the upgrade"
	case cluster.OpMakeRoom:
		return "delete the data although they may have commits that no other node has"
	default:
		return "go on without acknowledged commits that only lost nodes hold"
	}
}
