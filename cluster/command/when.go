// SPDX-License-Identifier: Apache-2.0

package command

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/internal/duration"
)

// The time of a scheduled switchover. People may give it loosely on the command line (parseWhen). Programs, over HTTP
// or in SQL, must give a date and a time zone (ParseSchedule).

// parseWhen parses the time of --at. Without a zone it is in UTC, like all times that pgquorum prints: the container
// does not know the operator's zone. A time of day means its next occurrence.
func parseWhen(text string, now time.Time) (time.Time, error) {
	at, ok := parseTime(strings.TrimSpace(text), now)
	switch {
	case !ok:
		return at, errors.New(`give a time such as 03:00, "2027-01-30 03:00" (both in UTC), 2027-01-30T03:00:00+01:00 or +2h`)
	case !at.After(now):
		return at, fmt.Errorf("%s UTC has passed: it is %s UTC now", at.UTC().Format(time.DateTime), now.UTC().Format(time.DateTime))
	}
	return at, nil
}

func parseTime(text string, now time.Time) (time.Time, bool) {
	if length, relative := strings.CutPrefix(text, "+"); relative {
		d, ok := duration.Parse(length)
		return now.Add(d), ok
	}
	text = strings.ToUpper(text)
	// Abbreviations other than UTC are ambiguous, and package time would take them for UTC.
	for _, zone := range []string{"", " UTC", "Z07:00", " Z07:00", "Z0700", " Z0700", "Z07", " Z07"} {
		for _, clock := range []string{"15:04", "15:04:05"} {
			for _, date := range []string{"2006-01-02T", "2006-01-02 "} {
				if at, err := time.Parse(date+clock+zone, text); err == nil {
					return at, true
				}
			}
			if at, err := time.Parse(clock+zone, text); err == nil {
				return nextOccurrence(at, now), true
			}
		}
	}
	return time.Time{}, false
}

func nextOccurrence(clock, now time.Time) time.Time {
	_, offset := clock.Zone()
	zone := time.FixedZone("", offset)
	year, month, day := now.In(zone).Date()
	at := time.Date(year, month, day, clock.Hour(), clock.Minute(), clock.Second(), 0, zone)
	if !at.After(now) {
		at = at.AddDate(0, 0, 1)
	}
	return at
}

// ParseSchedule converts an ISO 8601 time with a time zone to cluster.Request.At. It never returns zero, which would
// mean now.
func ParseSchedule(text string) (unixMS int64, err error) {
	for _, clock := range []string{"15:04:05", "15:04"} {
		for _, zone := range []string{"Z07:00", "Z0700", "Z07"} {
			at, err := time.Parse("2006-01-02T"+clock+zone, strings.Replace(text, " ", "T", 1))
			switch {
			case err != nil:
			case at.UnixMilli() <= 0:
				return 0, errors.New(text + " is in the past")
			default:
				return at.UnixMilli(), nil
			}
		}
	}
	return 0, fmt.Errorf("%q is not a time with a time zone, such as 2027-01-31T03:00+01:00", text)
}
