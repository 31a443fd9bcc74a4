// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// DailyTime is the parsed value of PGQUORUM_BACKUP_TIME. The zero value means no fixed time.
type DailyTime struct {
	hour, minute int
	zone         *time.Location
}

// ParseDailyTime parses a time of day, in UTC or in the time zone that follows it.
func ParseDailyTime(text string) (DailyTime, error) {
	words := strings.Fields(text)
	if len(words) == 0 {
		return DailyTime{}, nil
	}
	at, err := time.Parse("15:04", words[0])
	if err != nil || len(words) > 2 {
		return DailyTime{}, errors.New("must be a time of day, such as 03:00 (UTC) or 03:00 Europe/Berlin")
	}
	d := DailyTime{at.Hour(), at.Minute(), time.UTC}
	if len(words) == 2 && !strings.EqualFold(words[1], "UTC") {
		if d.zone, err = time.LoadLocation(words[1]); err != nil {
			return DailyTime{}, fmt.Errorf("this image has no time zone %q: write it like Europe/Berlin, or leave it out for UTC", words[1])
		}
	}
	return d, nil
}

// after returns when the base backup is due that follows one begun at last.
func (d DailyTime) after(last time.Time) time.Time {
	if d.zone == nil {
		return last.Add(baseInterval)
	}
	year, month, day := last.In(d.zone).Date()
	for ; ; day++ {
		if at := time.Date(year, month, day, d.hour, d.minute, 0, 0, d.zone); at.After(last) {
			return at
		}
	}
}
