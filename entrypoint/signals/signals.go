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

// caught holds the signals since the program began; nil: this process is not a service.
var caught = catchIfService(os.Args)

// catchIfService catches the signals of the commands that run until they are stopped. Operator commands keep the default
// handling.
func catchIfService(args []string) chan os.Signal {
	if len(args) < 2 {
		return nil
	}
	switch args[1] {
	case "run", "gateway", "archive", "starter", "in-place", "in-place-node":
		return catchAll()
	default:
		return nil
	}
}

func catchAll() chan os.Signal {
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, handled...)
	return signals
}

// Signals returns a channel with this process's signals, including those caught during initialisation. A service
// catches them until it has exited, even after stop: a signal in its last moments would replace its exit code.
func Signals() (signals chan os.Signal, stop func()) {
	if caught != nil {
		return caught, func() {}
	}
	signals = catchAll()
	return signals, func() { signal.Stop(signals) }
}

// Release restores the default handling before an exec, and returns a channel with the signals that came until then.
func Release() <-chan os.Signal {
	if caught != nil {
		signal.Stop(caught)
	}
	return caught
}
