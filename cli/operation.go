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

const (
	requestTimeout = 5 * time.Minute
	restartTimeout = time.Hour // every node writes a checkpoint, some more than once
)

// OperationCommand returns the command for an operation. It sends the request to the node, and waits for the result.
func OperationCommand(o cluster.Operation) func(context.Context, Call) int {
	return func(ctx context.Context, c Call) int {
		switch {
		case o.Op == cluster.OpBackup:
			return c.backup(ctx)
		case o.Op == cluster.OpReinit:
			return c.reinit(ctx)
		case o.Configures:
			return c.changeConfig(ctx, o.Op)
		}
		return c.runOperation(ctx, o)
	}
}

// operationUsage returns the synopsis of an operation, and the largest number of its arguments.
func operationUsage(o cluster.Operation) (usage string, most int) {
	switch name := string(o.Op); {
	case o.Target:
		return name + " [NODE]", 1
	case o.Names:
		return name + " NODE", 1
	case o.Asks:
		return name + " ID", 1
	case o.Old:
		return name + " [CLUSTER]", 1
	default:
		return name, 0
	}
}

func timeoutFlag(fs *flag.FlagSet, timeout *time.Duration, op cluster.Op) {
	limit := requestTimeout
	if op == cluster.OpRestart {
		limit = restartTimeout
	}
	fs.DurationVar(timeout, "timeout", limit, "how long to wait for the result")
}

// requestFlags defines the flags that fill in a request.
func requestFlags(fs *flag.FlagSet, o cluster.Operation, r *cluster.Request) {
	if o.Ends {
		fs.BoolVar(&r.Undo, "undo", false, "roll back the last upgrade; without --may-lose-commits, only show what would be lost")
		fs.BoolVar(&r.Finish, "finish", false, "delete the rollback copy of the last upgrade")
	}
	if o.Finishes {
		fs.BoolVar(&r.Finish, "finish", false, "stop trusting the old CA, once all clients have the new one from pgquorum ca")
	}
	if o.Slots {
		fs.BoolVar(&r.MayLoseSlots, "may-lose-slots", false, "switch over even if the new primary lacks logical replication slots")
	}
	if o.Loses {
		fs.BoolVar(&r.MayLose, "may-lose-commits", false, lossFlagHelp(o.Op))
	}
	if o.Schedules {
		fs.Func("at", "schedule it for `TIME`: 03:00, \"2027-01-30 03:00\", RFC 3339 or +2h; in UTC, unless it has an offset", func(text string) error {
			at, err := parseWhen(text, time.Now())
			r.At = at.UnixMilli()
			return err
		})
	}
	switch {
	case o.Cancels && o.Schedules:
		fs.BoolVar(&r.Cancel, "cancel", false, "cancel the scheduled one")
	case o.Cancels:
		fs.BoolVar(&r.Cancel, "cancel", false, "end the one in progress; Ctrl-C only ends the wait for it")
	}
}

func (c Call) runOperation(ctx context.Context, o cluster.Operation) int {
	usage, most := operationUsage(o)
	r := cluster.Request{Op: o.Op}
	var timeout time.Duration
	var asJSON bool
	rest, code, done := c.parse(usage, most, func(fs *flag.FlagSet) {
		timeoutFlag(fs, &timeout, o.Op)
		requestFlags(fs, o, &r)
		if o.Asks {
			jsonFlag(&asJSON)(fs)
		}
	})
	if done {
		return code
	}
	switch {
	case r.Undo && r.Finish:
		fmt.Fprintln(c.Stderr, "pgquorum upgrade: give --undo or --finish, not both")
		return exitUsage
	case r.Cancel && (r.Undo || r.Finish):
		return c.usageError(string(o.Op)+" --cancel", errors.New("--cancel takes neither --undo nor --finish"))
	case r.Cancel && (r.At != 0 || len(rest) > 0):
		return c.usageError(string(o.Op)+" --cancel", errors.New("--cancel takes no node and no time"))
	case len(rest) == 0 && o.Names:
		fmt.Fprintf(c.Stderr, "usage: pgquorum %s\n", usage)
		return exitUsage
	case len(rest) == 0:
	case rest[0] == "" && o.Op == cluster.OpRestart:
		return c.usageError(usage, errNoNodeName)
	case o.Target, o.Names:
		r.Target = cluster.NameOf(rest[0])
	case o.Old:
		r.Old = rest[0]
	default:
		r.Transaction = rest[0]
	}
	if asJSON {
		return c.printTransaction(ctx, r, timeout)
	}
	if o.Ends && !r.Undo && !r.Finish && !r.Cancel {
		fmt.Fprintln(c.Stderr, "If an upgrade can begin, a standby does a dry run first. `pgquorum status` shows the progress.")
	}
	return c.execute(ctx, r, timeout)
}

// execute sends a request, shows its progress, and prints the result.
func (c Call) execute(ctx context.Context, r cluster.Request, timeout time.Duration) int {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stop := c.follow(ctx, progressOf(r))
	text, err := c.sendRequest(ctx, r, timeout)
	stop()
	if err != nil {
		return c.fail(err)
	}
	fmt.Fprintln(c.Stdout, text)
	return exitOK
}

// printTransaction prints the fate of a transaction with the fields of /transaction/ID.
func (c Call) printTransaction(ctx context.Context, r cluster.Request, timeout time.Duration) int {
	type fate struct {
		Transaction string `json:"transaction"`
		Reason      string `json:"reason,omitempty"`
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	out, err := c.outcomeOf(ctx, r, timeout)
	if err != nil {
		return printJSON(c, fate{"unknown", err.Error()}, exitFailure)
	}
	return printJSON(c, fate{Transaction: out.Message}, exitOK)
}

// sendRequest sends a request to the node, and returns the result message. timeout is that of ctx.
func (c Call) sendRequest(ctx context.Context, r cluster.Request, timeout time.Duration) (string, error) {
	out, err := c.outcomeOf(ctx, r, timeout)
	if err != nil {
		return "", err
	}
	text := cmp.Or(out.Message, string(r.Op)+" done")
	if out.DurationMS >= 10 && !strings.Contains(text, "To do it: ") { // such a message ends with a command to copy
		text += " (" + seconds(out.DurationMS) + ")"
	}
	return text, nil
}

func (c Call) outcomeOf(ctx context.Context, r cluster.Request, timeout time.Duration) (out status.Outcome, err error) {
	code, err := c.client().do(ctx, http.MethodPost, status.PathRequest, r, &out)
	switch {
	case err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded):
		err = fmt.Errorf("no result after %s; the %s may still complete: see pgquorum status", timeout, r.Op)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET):
		err = fmt.Errorf("this node stopped before the %s finished, which may still complete: run pgquorum status on another node", r.Op)
	case err != nil:
	case code != http.StatusOK || !out.OK:
		err = fmt.Errorf("%s: %s", r.Op, cmp.Or(out.Message, fmt.Sprintf("refused with code %d", code)))
	}
	return out, err
}

// lossFlagHelp returns the help of --may-lose-commits for an operation.
func lossFlagHelp(op cluster.Op) string {
	switch op {
	case cluster.OpUpgrade:
		return "with --undo: discard everything written since the upgrade"
	case cluster.OpPromote:
		return "the source is lost: give up the commits that have not arrived here"
	case cluster.OpMakeRoom, cluster.OpReinit:
		return "delete the data even if it may hold commits that no other node has"
	default:
		return "continue without the acknowledged commits that only lost nodes have"
	}
}
