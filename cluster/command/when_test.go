// SPDX-License-Identifier: Apache-2.0

package command

import (
	"testing"
	"time"
)

func TestParseWhen(t *testing.T) {
	now := time.Date(2026, 12, 30, 23, 30, 0, 0, time.UTC).In(time.FixedZone("the container's", 5*3600))
	for text, want := range map[string]string{
		"2026-12-31T03:00:00Z":        "2026-12-31 03:00:00",
		"2026-12-31t03:00:00.5+01:00": "2026-12-31 02:00:00",
		"2026-12-31 03:00":            "2026-12-31 03:00:00",
		"2026-12-31 03:00:05 utc":     "2026-12-31 03:00:05",
		"2026-12-31 03:00:00-08":      "2026-12-31 11:00:00",
		"23:45":                       "2026-12-30 23:45:00",
		"23:30":                       "2026-12-31 23:30:00",
		"3:00":                        "2026-12-31 03:00:00",
		"00:45+01:00":                 "2026-12-30 23:45:00",
		"+1h30m":                      "2026-12-31 01:00:00",
		"2026-12-30 23:00":            "",
		"2026-12-31":                  "",
		"03:00 CET":                   "",
		"25:00":                       "",
		"+0s":                         "",
		"+2":                          "",
	} {
		at, err := parseWhen(text, now)
		if (err != nil) != (want == "") || err == nil && at.UTC().Format(time.DateTime) != want {
			t.Errorf("%q: %v, %v; want %q", text, at, err, want)
		}
	}
}

func TestParseSchedule(t *testing.T) {
	for _, text := range []string{"2027-01-31T02:00Z", "2027-01-31T03:00+01", "2027-01-31 03:00:00+0100", "2027-01-30T21:00:00.000400-05:00"} {
		if at, err := ParseSchedule(text); at != 1801360800000 || err != nil {
			t.Errorf("%s: %d, %v", text, at, err)
		}
	}
}
