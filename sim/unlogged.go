// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
)

// With Options.UnloggedCopy the data has unlogged relations, which a handover copies (PROTOCOL 10.11). A copy is only the
// position of its shutdown. What it does to the files is for the contract tests.

func (w *World) hasUnlogged() bool { return w.opt.UnloggedCopy > 0 }

func (j *job) copyTrial() agent.CopyTrial {
	if !j.t.TryCopy {
		return agent.CopyTrial{}
	}
	return agent.CopyTrial{Takes: j.l.w.opt.UnloggedCopy}
}

// copyUnlogged ends only by its limit or a cancellation if a receiver is gone, as it does when that machine falls silent.
func (j *job) copyUnlogged() {
	l, w := j.l, j.l.w
	if l.pg != nil || l.vol.pg.crashed {
		w.check.fail("10.11", "%s copies unlogged relations without a shutdown", l.n.name)
		return
	}
	began := w.now
	var advance func()
	advance = func() {
		switch {
		case j.ended:
		case j.cancelled:
			j.finish(agent.Result{}, errCancelled)
		case w.now < began+w.opt.UnloggedCopy || !j.deliverUnlogged():
			l.after(byAgent, 20*time.Millisecond, advance)
		default:
			j.finish(agent.Result{}, nil)
		}
	}
	advance()
}

// deliverUnlogged reports whether all receivers have got the copy.
func (j *job) deliverUnlogged() bool {
	delivered := 0
	for _, n := range j.l.w.nodes {
		if n.life != nil && slices.Contains(j.t.Receivers, n.vol.inc) {
			n.life.unloggedFrom = j.l.vol.pg.end()
			delivered++
		}
	}
	return delivered == len(j.t.Receivers)
}
