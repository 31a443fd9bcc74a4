// SPDX-License-Identifier: Apache-2.0

package signals

import (
	"os"
	"os/signal"
	"syscall"
)

// handled are the signals that we catch. SIGPIPE is caught so that a write to a closed output does not end us; if we ignored it,
// our children would inherit that. From SIGABRT on: a signal that somebody sends does not end process 1 of a container by
// default. Go's runtime would change that if we did not catch them.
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
		return nil // an operator's command ends by signals as any other program
	}
	return catchAll()
}

func catchAll() chan os.Signal {
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, handled...)
	return signals
}

// Signals returns the channel with the signals of this process, from its first moments until stop is called.
func Signals() (signals chan os.Signal, stop func()) {
	if signals = caught; signals == nil {
		signals = catchAll()
	}
	return signals, func() { signal.Stop(signals) }
}
