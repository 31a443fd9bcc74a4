// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// `pgquorum reinit` has a standby clone its data again, and polls the status until it streams. That it streams proves
// nothing by itself: it does so with its old data before it stops, and again after a clone that failed. So the wait
// also needs Member.DataCopy to rise, which counts the node's finished clones.

// reinitGrace is how long a clone may be held up before the wait for it fails. The node keeps trying.
const reinitGrace = 30 * time.Second

func (c Call) awaitClone(ctx context.Context, before status.Doc, name string) error {
	node, printer, w := c.client(), c.progressPrinter(), cloneWait{dataCopy: memberNamed(before, name).DataCopy}
	for pace := poll.Begin(firstPoll); pace.Next(ctx); {
		d, err := node.status(ctx)
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			return fmt.Errorf("reinit: its outcome is not known (run pgquorum status on another node): %w", err)
		}
		text, streams, err := w.observe(memberNamed(d, name), cloneTrouble(d, name), time.Now())
		switch {
		case err != nil:
			return fmt.Errorf("reinit: %s: %w. See pgquorum status", name, err)
		case streams:
			return nil
		}
		printer.show(name+": "+text, time.Now())
	}
	return fmt.Errorf("reinit: %s does not stream yet; the clone continues: see pgquorum status", name)
}

// cloneTrouble returns a node's first serious problem, except those of its backups and its clock, which hold up no clone.
func cloneTrouble(d status.Doc, name string) cluster.Problem {
	return slices.DeleteFunc(d.ProblemsOn(name), func(p cluster.Problem) bool {
		return p.Code == cluster.ProblemClock || p.Code.OfBackups()
	}).Trouble()
}

// cloneWait is the state of reinit between polls.
type cloneWait struct {
	begun        bool      // until then, the node may stream with its old data
	dataCopy     int       // the last that the node has reported; zero: none yet
	cloned       bool      // that number has risen
	blockedSince time.Time // since when every poll has found an obstacle; zero: the last found none
}

// observe processes the node's status from after the request. text is the progress.
func (w *cloneWait) observe(m status.Member, trouble cluster.Problem, now time.Time) (text string, streams bool, err error) {
	var obstacle string
	w.cloned = w.cloned || (w.dataCopy != 0 && m.DataCopy > w.dataCopy)
	w.dataCopy = cmp.Or(m.DataCopy, w.dataCopy)
	text = m.State
	switch {
	case m.State == status.StateStreaming && w.cloned:
		return "", true, nil
	case m.State == status.StateStreaming && w.begun:
		text = "it streams, but has reported no finished clone"
		obstacle = cmp.Or(trouble.String(), text+". An election or its restart cancels the request: run the command again")
	case m.State == status.StateStreaming:
		text, obstacle = "about to stop", "it streams, but no clone was seen"
	case m.State == status.StateUnreachable:
		obstacle = strings.TrimSuffix("it is not reachable: "+m.WhyNot, ": ")
	case m.State == status.StateCloning, m.State == status.StateStarting:
		w.begun, text = true, strings.TrimSuffix(text+": "+m.TaskNote, ": ")
	default:
		w.begun, obstacle = w.begun || m.State != status.StateCatchingUp, trouble.String()
		// Damage lists the node's corrupt pages.
		if len(scrubOf(m).Damage) == 0 { // the remedy for damage is this very command
			text = cmp.Or(trouble.String(), text)
		}
	}
	if obstacle == "" {
		w.blockedSince = time.Time{}
	} else {
		w.blockedSince = cmp.Or(w.blockedSince, now)
		if now.Sub(w.blockedSince) >= reinitGrace {
			return "", false, errors.New(obstacle)
		}
	}
	return text, false, nil
}
