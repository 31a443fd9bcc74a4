// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"log/slog"
	"slices"
	"testing"
	"time"
)

// TestLoopReportsPace: the shell hears of each change of pace once, and not of the pace that it begins with.
func TestLoopReportsPace(t *testing.T) {
	var paces []Pace
	l := NewLoop(LoopOptions{
		Machine: Options{Self: 1}, Shell: idleShell{}, Log: slog.New(slog.DiscardHandler),
		Clock: func() time.Duration { return time.Second },
		Paced: func(p Pace) { paces = append(paces, p) },
	})
	for _, e := range []Event{Tick{}, Stalled{For: time.Second}, Tick{}, StopRequested{}} {
		l.Post(e)
	}
	if code := l.Run(t.Context()); code != 0 {
		t.Errorf("exit code %d", code)
	}
	if want := []Pace{{Beat: Beat, Doubt: 2 * time.Second}}; !slices.Equal(paces, want) {
		t.Errorf("paces %+v, want %+v", paces, want)
	}
}
