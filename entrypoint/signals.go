// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"os"
	"syscall"

	"github.com/pgquorum/pgquorum/internal/entrypoint/signals"
)

// pendingStop returns the signal that asked the container to stop before it had started anything; 0: there was none.
func pendingStop() syscall.Signal {
	signals, release := signals.Signals()
	release()
	for {
		select {
		case sig := <-signals:
			if isStop(sig) {
				return sig.(syscall.Signal)
			}
		default:
			return 0
		}
	}
}

// isStop reports whether a signal asks the container to stop.
func isStop(sig os.Signal) bool {
	return sig == syscall.SIGINT || sig == syscall.SIGTERM || sig == syscall.SIGQUIT
}

// untilStop runs f, and cancels its context when a signal asks the container to stop. Other signals are dropped: no process
// that could want them runs yet.
func untilStop(
	ctx context.Context, signals <-chan os.Signal, f func(context.Context) error,
) (stopped syscall.Signal, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- f(ctx) }()
	for {
		select {
		case err := <-done:
			return stopped, err
		case sig := <-signals:
			if isStop(sig) && stopped == 0 {
				stopped = sig.(syscall.Signal)
				cancel()
			}
		}
	}
}
