// SPDX-License-Identifier: Apache-2.0

package duration

import (
	"testing"
	"time"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"0": 0, "0d": 0, "90s": 90 * time.Second, "3d": 72 * time.Hour, "1d12h": 36 * time.Hour,
		"1 minute": time.Minute, "3days": 72 * time.Hour, " 1 Day 12 HOURS ": 36 * time.Hour, "1.5 hours": 90 * time.Minute,
		"2 min 5 secs": 125 * time.Second, "5 ms": 5 * time.Millisecond,
	} {
		if got, ok := Parse(text); !ok || got != want {
			t.Errorf("%q is %v (%t), want %v", text, got, ok, want)
		}
	}
	for _, text := range []string{"", "d", "5", "-1s", "-1d", "1d-1h", "1.5d", "1h1d", "1d1d", "1 month", "1 5 minutes", "minute", "65536d", "65535d2000000h"} {
		if got, ok := Parse(text); ok {
			t.Errorf("%q is %v, want an error", text, got)
		}
	}
}
