// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster/walmark"
)

// markWAL stores the mark that the machine has chosen.
func (j *job) markWAL() {
	l := j.l
	l.fsync(byAgent, 200, 3000, func() {
		switch {
		case j.ended:
		case l.vol.broken():
			j.finish(agent.Result{}, errDisk)
		default:
			l.vol.mark = walmark.Mark{System: j.t.System, Position: j.t.Mark}
			j.finish(agent.Result{}, nil)
		}
	})
}

// checkMark compares the WAL of a stopped data directory with the mark. A false alarm would cost a copy, so it fails the run.
func (l *container) checkMark() walmark.Break {
	d := l.vol.pg
	found := l.vol.mark.Check(walmark.Extent{System: d.system, End: d.end(), FirstEnd: d.firstEnd})
	if found != walmark.None && !d.tampered {
		l.w.check.fail("9.18", "nobody has touched the WAL of %s, which ends at %s: it counts as %s by the mark %s", l.n.name, d.end(), found, l.vol.mark.Position)
	}
	return found
}
