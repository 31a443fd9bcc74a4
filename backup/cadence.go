// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Base backups are daily by default. For a database that hardly changes, most of those would be the same, so the
// schedule can follow the amount of change instead: a base backup is then due when the WAL that a restore would have to
// replay has reached a quarter of the database, and at the latest after a week.

const (
	// baseInterval runs from start to start, so that base backups keep their time of day.
	baseInterval  = 24 * time.Hour
	quietInterval = 7 * baseInterval // between base backups that follow the amount of change, at most
	baseGrace     = 12 * time.Hour   // how late a base backup may be before that is a problem
)

// cadence says when the next base backup is due, unless something is lost (PROTOCOL 19.21).
type cadence struct {
	daily    DailyTime // the time of day, if the user has set one
	onChange bool      // go by the amount of WAL; a time of day overrides this
}

func (a *Archiver) cadence() cadence { return cadence{a.Daily, a.OnChange && a.Daily == DailyTime{}} }

// interval is the longest time between two base backups.
func (c cadence) interval() time.Duration {
	if c.onChange {
		return quietInterval
	}
	return baseInterval
}

// due returns why a base backup is due after these, or "". end is that of the archived WAL.
func (c cadence) due(now time.Time, bases []BaseBackup, end cluster.LSN, segmentSize uint32) string {
	n := len(bases)
	if n == 0 {
		return "there is none yet"
	}
	last := bases[n-1]
	dayOver := !now.Before(c.daily.after(last.Began))
	// A base backup may itself skip the rest of a segment, so less than two segments do not count as change.
	changed := end >= last.End.LSN+cluster.LSN(max(last.Bytes/4, 2*int64(segmentSize)))
	// A small, busy database would otherwise be copied all day long.
	affordable := dayOver || n == 1 || now.Sub(bases[n-2].Began) >= 2*baseInterval
	switch {
	case !c.onChange && dayOver:
		return "the daily one is due"
	case c.onChange && now.Sub(last.Began) >= quietInterval:
		return "the last one is a week old"
	case c.onChange && changed && affordable:
		return "the WAL since the last one has reached a quarter of the database"
	}
	return ""
}
