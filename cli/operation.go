// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
)

// Most commands that change the cluster run in the same way:
//
//  1. The arguments become a cluster.Request, which is posted to the node in this container.
//  2. The node answers only when the request has ended. Meanwhile the status is polled, to show progress on stderr.
//  3. For a backup, a clone or a demotion, the answer says only that the work has begun. The command may then wait for
//     its end.
//
// Neither a timeout nor a lost connection cancels a request, so their messages say that it may still complete.

// runRequest sends a command's request to the node, shows its progress, and prints the result.
func (c Call) runRequest(ctx context.Context, s command.Spec) int {
	a, code, done := c.parseFor(s)
	if done {
		return code
	}
	r, err := s.Request(a)
	if err != nil {
		return c.usageError(s, err)
	}
	timeout := a.Duration(command.Timeout)
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	switch {
	case r.Op == cluster.OpTransaction && a.Bool(command.JSON):
		return c.printTransaction(limited, r, timeout)
	case r.Op == cluster.OpUpgrade && !r.Undo && !r.Finish && !r.Cancel:
		fmt.Fprintln(c.Stderr, "If an upgrade can begin, a dry run on a copy comes first. `pgquorum status` shows the progress.")
	// --finish deletes the data that was kept to undo an upgrade or a restore.
	case r.Finish && r.Op != cluster.OpRotateKeys && !r.MayLose:
		fmt.Fprintln(c.Stderr, "If no standby has the new data yet, this waits for one. --may-lose-commits does not wait.")
	}
	var before status.Doc // the wait in step 3 compares with it
	if r.Op == cluster.OpDemote || (r.Op == cluster.OpReinit && !a.Bool(command.NoWait)) {
		before, _ = c.client().status(limited) // without it, the request fails too
	}
	stop := c.follow(limited, progressOf(r))
	text, err := c.sendRequest(limited, r, timeout)
	stop()
	if a.Given(command.Timeout) { // the default does not limit the work that the request has begun
		ctx = limited
	}
	switch {
	case err != nil:
	case r.Op == cluster.OpBackup && a.Bool(command.Wait):
		text, err = c.followBackup(ctx, r, timeout)
	case r.Op == cluster.OpDemote && !a.Bool(command.NoWait):
		fmt.Fprintln(c.Stderr, text)
		text, err = c.awaitDemotion(ctx, before)
	case r.Op == cluster.OpReinit && !a.Bool(command.NoWait):
		fmt.Fprintln(c.Stderr, text)
		text, err = string(r.Target)+" was cloned again, and streams", c.awaitClone(ctx, before, string(r.Target))
	}
	if err != nil {
		return c.fail(err)
	}
	fmt.Fprintln(c.Stdout, text)
	return exitOK
}

// Send sends a request that the caller has built to the node, and prints the result.
func (c Call) Send(ctx context.Context, r cluster.Request, timeout time.Duration) int {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	text, err := c.sendRequest(ctx, r, timeout)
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
	if out.DurationMS >= 10 && !out.NeedsConfirmation { // such a message ends with a command to copy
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
