// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// setWatchdogDeadline moves the watchdog's deadline. If that has passed, PID 1 suspends Postgres itself. Only the
// watchdog continues it (PROTOCOL 4.5).
func (l *container) setWatchdogDeadline(at time.Duration) {
	l.deadline = at
	l.watchdogGen++
	gen := l.watchdogGen
	if at != 0 && at <= l.localTime() {
		l.suspendPostgres("PID 1")
	}
	if l.suspended {
		l.after(byWatchdog, l.w.us(20, 500), func() { l.endSuspension(gen) })
	}
	if at != 0 {
		l.after(byWatchdog, max(0, l.untilLocal(at)), func() { l.fireWatchdog(gen) })
	}
}

func (l *container) fireWatchdog(gen uint64) {
	if gen != l.watchdogGen || l.deadline == 0 || l.w.opt.Mutant == MutantWatchdog {
		return
	}
	if l.localTime() < l.deadline {
		l.after(byWatchdog, l.untilLocal(l.deadline), func() { l.fireWatchdog(gen) })
		return
	}
	l.suspendPostgres("watchdog")
}

// suspendPostgres stops all processes of Postgres, also those that start later.
func (l *container) suspendPostgres(by string) {
	if l.suspended || l.w.opt.Mutant == MutantNoKill {
		return
	}
	l.note("postgres suspended by %s", by)
	l.suspended = true
	l.suspensions++
	n := l.suspensions
	l.after(byWatchdog, cluster.SuspendLimit+time.Second, func() {
		if l.suspended && n == l.suspensions {
			l.killByWatchdog()
		}
	})
}

// endSuspension is the watchdog that reads a deadline while Postgres is suspended.
func (l *container) endSuspension(gen uint64) {
	switch {
	case !l.suspended || gen != l.watchdogGen:
	case l.deadline == 0:
		l.killByWatchdog()
	case l.localTime() < l.deadline || l.w.opt.Mutant == MutantResume:
		l.note("postgres continued")
		l.w.check.resumed(l)
		l.releasePostgres()
	}
}

func (l *container) killByWatchdog() {
	if l.pg != nil {
		l.terminatePostgres("watchdog")
		l.notifyExit(l.w.us(1000, 40000), "killed by the watchdog")
	}
	l.releasePostgres()
}

// releasePostgres ends a suspension, after a kill or a new lease.
func (l *container) releasePostgres() {
	if l.suspended {
		l.suspended = false
		l.runDeferred(byPostgres)
	}
}

// postgresHalted reports whether no process of Postgres runs, although the container may.
func (l *container) postgresHalted() bool { return l.stopped[byPostgres] || l.suspended }
