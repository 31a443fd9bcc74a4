// SPDX-License-Identifier: Apache-2.0

package signals

import (
	"syscall"
	"testing"
	"time"
)

// TestOnlyServicesTakeSignals: Ctrl-C has to end an operator's command.
func TestOnlyServicesTakeSignals(t *testing.T) {
	for _, args := range [][]string{{"pgquorum"}, {"pgquorum", "status", "--watch"}, {"pgquorum", "status", "run"}} {
		if catchIfService(args) != nil {
			t.Errorf("%v takes signals", args)
		}
	}
	for _, command := range []string{"run", "gateway", "archive"} {
		if catchIfService([]string{"pgquorum", command}) == nil {
			t.Errorf("%s takes none", command)
		}
	}
}

// TestEarlySignalsAreKept: signals that arrived before the call are delivered.
func TestEarlySignalsAreKept(t *testing.T) {
	caught = catchIfService([]string{"pgquorum", "run"})
	defer func() { caught = nil }()
	if err := syscall.Kill(syscall.Getpid(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	signals, stop := Signals()
	defer stop()
	select {
	case sig := <-signals:
		if sig != syscall.SIGTERM {
			t.Errorf("got %s", sig)
		}
	case <-time.After(10 * time.Second):
		t.Error("the signal was lost")
	}
}
