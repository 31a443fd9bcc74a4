// SPDX-License-Identifier: Apache-2.0

package signals

import (
	"os"
	"os/signal"
	"syscall"
)

// handled are the signals that we catch. SIGPIPE is caught rather than ignored, which children would inherit. Those
// from SIGABRT on do not end PID 1 by default, but Go's runtime would exit on them.
var handled = []os.Signal{
	syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT, syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2,
	syscall.SIGWINCH, syscall.SIGCONT,
	syscall.SIGPIPE, syscall.SIGABRT, syscall.SIGALRM, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU,
	syscall.SIGTRAP, syscall.SIGSYS, syscall.SIGSTKFLT, syscall.SIGILL, syscall.SIGFPE, syscall.SIGBUS, syscall.SIGSEGV,
}

// caught holds the signals since the program began; nil: this process does not run Postgres.
var caught = catchIfRun(os.Args)

func catchIfRun(args []string) chan os.Signal {
	if len(args) < 2 || args[1] != "run" {
		return nil // operator commands keep the default handling
	}
	return catchAll()
}

func catchAll() chan os.Signal {
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, handled...)
	return signals
}

// Signals returns a channel with this process's signals, including those caught during initialisation, until stop is
// called.
func Signals() (signals chan os.Signal, stop func()) {
	if signals = caught; signals == nil {
		signals = catchAll()
	}
	return signals, func() { signal.Stop(signals) }
}
