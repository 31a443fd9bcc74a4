// SPDX-License-Identifier: Apache-2.0

package sim

import "time"

// setWatchdogDeadline moves the watchdog's deadline.
func (l *container) setWatchdogDeadline(at time.Duration) {
	l.deadline = at
	l.watchdogGen++
	gen := l.watchdogGen
	if at == 0 {
		return
	}
	l.after(byWatchdog, max(0, l.untilLocal(at)), func() { l.fireWatchdog(gen) })
}

func (l *container) fireWatchdog(gen uint64) {
	if gen != l.watchdogGen || l.deadline == 0 || l.w.opt.Mutant == MutantNoKill || l.w.opt.Mutant == MutantWatchdog {
		return
	}
	if l.localTime() < l.deadline {
		l.after(byWatchdog, l.untilLocal(l.deadline), func() { l.fireWatchdog(gen) })
		return
	}
	if l.pg != nil {
		l.terminatePostgres("watchdog")
		l.notifyExit(l.w.us(1000, 40000), "killed by the watchdog")
	}
}
