// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestCadence(t *testing.T) {
	three, _ := ParseDailyTime("03:00")
	for _, c := range []struct {
		what       string
		daysAgo    []int
		bytes, wal int64
		at         DailyTime
		due        bool
	}{
		{"just under a quarter", []int{6}, 4000, 999, DailyTime{}, false},
		{"a quarter", []int{0}, 4000, 1000, DailyTime{}, true},
		{"a week", []int{7}, 4000, 0, DailyTime{}, true},
		{"only the backup's own segment switch", []int{3}, tinySegment, tinySegment, DailyTime{}, false},
		{"a bulk load after quiet days", []int{7, 0}, 4000, 1000, DailyTime{}, true},
		{"always busy", []int{1, 0}, 4000, 9000, DailyTime{}, false},
		{"always busy, a day later", []int{1, 1}, 4000, 9000, DailyTime{}, true},
		{"a time of day stays daily", []int{1}, 4000, 0, three, true},
		{"a time of day is kept", []int{0}, 4000, 9000, three, false},
	} {
		a, bases := &Archiver{OnChange: true, Daily: c.at}, basesFromDaysAgo(c.daysAgo...)
		last := &bases[len(bases)-1]
		last.Bytes = c.bytes
		if why := a.cadence().due(noon, bases, last.End.LSN+cluster.LSN(c.wal), tinySegment); (why != "") != c.due {
			t.Errorf("%s: %q", c.what, why)
		}
	}
}

// TestOverdueOnChange: a quiet week is no problem, but half a day without a backup that is due is one (PROTOCOL 19.21).
func TestOverdueOnChange(t *testing.T) {
	for _, c := range []struct {
		what         string
		days         int
		test         restoreTest
		due, overdue bool
	}{
		{"quiet", 6, restoreTest{}, false, false},
		{"a week old", 7, restoreTest{}, true, false},
		{"eight days old", 8, restoreTest{}, true, true},
		{"its restore test has failed", 2, restoreTest{Error: "no"}, true, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			a, repo, state := newSchedulingPrimary(t, time.Now().Add(-14*baseInterval))
			a.OnChange = true
			storeBase(t, repo, time.Now().AddDate(0, 0, -c.days))
			repo.writeJSON(t.Context(), repo.restoreTestKey(), c.test, false)
			var sched baseScheduler
			for _, overdue := range []bool{c.overdue, c.due} {
				a.reportSchedule(&sched, a.schedule(t.Context(), &sched, state))
				if (sched.job != 0) != c.due || (a.problems.oldBase != "") != overdue || a.problems.testOverdue != "" || a.published.MaxAgeS != 180*3600 {
					t.Errorf("%s: job %d, %+v", c.what, sched.job, a.problems)
				}
				time.Sleep(baseGrace + time.Minute)
			}
		})
	}
}
