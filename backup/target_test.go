// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"testing"
	"time"
)

func TestParseRecoveryTarget(t *testing.T) {
	at := time.Date(2026, 12, 17, 4, 59, 0, 123456000, time.UTC)
	for text, want := range map[string]RecoveryTarget{
		"latest": {}, "l-18@latest": {Line: "l-18"}, "2026-12-17T05:59:00.123456+01:00": {Time: at}, "l-18@2026-12-17 04:59:00.123456Z": {Line: "l-18", Time: at},
		"2026-12-17 05:59:00.123456+01":    {Time: at}, // as Postgres writes it
		"2026-12-17 05:59:00.123456 +0100": {Time: at},
		"2026-12-17 04:59 UTC":             {Time: at.Truncate(time.Minute)}, // as pgquorum status does
	} {
		if got, err := ParseRecoveryTarget(text); err != nil || got.Line != want.Line || !got.Time.Equal(want.Time) {
			t.Errorf("%s: %+v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "now", "2026-12-17", "2026-12-17 05:59:00", "2026-12-17T05:59:00", "2026-12-17 05:59 CET"} { // whose clock?
		if got, err := ParseRecoveryTarget(text); err == nil {
			t.Errorf("%q: %+v", text, got)
		}
	}
}

// TestTargetText: a target is printed so that it means the same when it is confirmed later.
func TestTargetText(t *testing.T) {
	for text, want := range map[string]string{
		"1 minute ago": "2026-12-24T11:59:00Z", "2 Hours 30 minutes AGO ": "2026-12-24T09:30:00Z",
		"10m ago": "2026-12-24T11:50:00Z", "l-18@1d12h ago": "l-18@2026-12-23T00:00:00Z", "2d ago": "2026-12-22T12:00:00Z",
		"0/3000148": "0/3000148", "point:a@b c": "point:a@b c", "l-18@point:latest": "l-18@point:latest", "partial": "partial", "latest": "latest",
	} {
		m, err := parseTarget(text, noon)
		if again, _ := parseTarget(m.String(), noon.Add(time.Hour)); err != nil || m.String() != want || again != m {
			t.Errorf("%s: %s, then %s (%v)", text, m, again, err)
		}
	}
	for _, text := range []string{" ago", "10 ago", "-5m ago", "1d5 ago", "10m", "0/0", "point:", "12/24/2026", "0001-01-01T00:00:00Z"} {
		if m, err := parseTarget(text, noon); err == nil {
			t.Errorf("%q means %s", text, m)
		}
	}
}
