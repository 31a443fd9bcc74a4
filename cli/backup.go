// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// `pgquorum backup` returns once the primary has taken the request. With --wait it then polls the status until that
// backup is complete. The primary counts the requests that it was Asked and has Answered, so the wait is for Answered
// to reach the number of this one. The counts do not survive a restart or a change of primary (another epoch), so
// either ends the wait.

const (
	// backupGrace is how long an error may persist before the wait fails: storage may fail once, and a status may be
	// stale.
	backupGrace = 15 * time.Second
	// backupQuiet is how long the error is not even shown: just after --take-over, the status still asks for it.
	backupQuiet = 4 * time.Second
)

// followBackup is --wait. timeout is that of ctx, if it has one.
func (c Call) followBackup(ctx context.Context, r cluster.Request, timeout time.Duration) (string, error) {
	if r.TakeOver {
		fmt.Fprintln(c.Stderr, "backups continue in a new folder; the old one is left as it is")
	}
	text, err := c.awaitBackup(ctx)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("backup: not complete after %s; it continues: see pgquorum status", timeout)
	}
	return text, err
}

// awaitBackup polls the backup that was just requested.
func (c Call) awaitBackup(ctx context.Context) (string, error) {
	node, w, printer := c.client(), backupWait{}, c.progressPrinter()
	for pace := poll.Begin(firstPoll); ; {
		d, err := node.status(ctx)
		if err != nil {
			return "", fmt.Errorf("backup: its outcome is not known (pgquorum backups lists the complete ones): %w", err)
		}
		text, complete, err := w.observe(d, time.Now())
		switch {
		case err != nil:
			return "", fmt.Errorf("backup: %w", err)
		case complete:
			return text, nil
		}
		printer.show(text, time.Now())
		if !pace.Next(ctx) {
			return "", ctx.Err()
		}
	}
}

// backupWait is the state of --wait between polls.
type backupWait struct {
	epoch        uint64
	request      int       // the request's number on the primary; zero: not seen yet
	blockedSince time.Time // since when the backup has been blocked
}

// observe processes a status from after the request. text is the progress, or the result if the backup is complete.
func (w *backupWait) observe(d status.Doc, now time.Time) (text string, complete bool, err error) {
	w.epoch = cmp.Or(w.epoch, d.Epoch)
	b := d.Backups
	var obstacle string
	switch {
	case d.Epoch != w.epoch:
		return "", false, errors.New("the primary has changed before the backup was complete: run the command again")
	case b == nil:
		obstacle = "no primary serves"
	case b.Requests == nil && w.request == 0:
		return "", false, errors.New("the primary does not report on this backup: it has just changed or restarted. pgquorum backups lists the complete ones")
	case b.Requests == nil || b.Requests.Asked < w.request:
		return "", false, errors.New("the primary has restarted before the backup was complete: run the command again")
	default:
		w.request, obstacle = cmp.Or(w.request, b.Requests.Asked), b.Requests.Blocked
		if b.Requests.Answered >= w.request {
			if b.Requests.Failure != "" {
				return "", false, errors.New(b.Requests.Failure)
			}
			return fmt.Sprintf("the base backup is complete and can be restored: %s, by %s", bytesize.Format(b.Bytes), b.By), true, nil
		}
	}
	if obstacle == "" {
		w.blockedSince = time.Time{}
		return cmp.Or(b.Doing, "waiting for the nodes"), false, nil
	}
	w.blockedSince = cmp.Or(w.blockedSince, now)
	if now.Sub(w.blockedSince) >= backupGrace {
		return "", false, errors.New(obstacle)
	}
	if now.Sub(w.blockedSince) < backupQuiet {
		return "waiting for the nodes", false, nil
	}
	return "held up: " + obstacle, false, nil
}
