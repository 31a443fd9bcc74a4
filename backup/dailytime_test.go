// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"testing"
	"time"
	_ "time/tzdata"
)

func TestDailyTime(t *testing.T) {
	for _, c := range [][3]string{
		{"", "2026-12-24T12:00:00Z", "2026-12-25T12:00:00Z"},
		{"3:00", "2026-12-24T02:59:59Z", "2026-12-24T03:00:00Z"},
		{"03:00 utc", "2026-12-31T03:00:00Z", "2027-01-01T03:00:00Z"},
		{"00:30 Europe/Berlin", "2026-12-24T23:45:00Z", "2026-12-25T23:30:00Z"},
		{"02:30 Europe/Berlin", "2027-03-27T01:30:05Z", "2027-03-28T01:30:00Z"}, // an hour that this day lacks
		{"02:30 Europe/Berlin", "2027-03-28T01:30:05Z", "2027-03-29T00:30:00Z"},
	} {
		daily, err := ParseDailyTime(c[0])
		last, _ := time.Parse(time.RFC3339, c[1])
		if got := daily.after(last).UTC().Format(time.RFC3339); err != nil || got != c[2] {
			t.Errorf("%q after %s: %s, want %s (%v)", c[0], c[1], got, c[2], err)
		}
	}
	for _, text := range []string{"3", "24:00", "3 am", "03:00 Mars/Base", "0 3 * * *"} {
		if _, err := ParseDailyTime(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}
