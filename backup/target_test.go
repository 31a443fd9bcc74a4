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
