// SPDX-License-Identifier: Apache-2.0

package progress

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"
)

const mb, gb = 1 << 20, 1 << 30

func TestNote(t *testing.T) {
	for _, c := range []struct {
		samples []int64 // one a second
		total   int64
		want    string
	}{
		{[]int64{0}, 321 * mb, "0 of 321 MB"},
		{[]int64{0, 0, 0, 45 * mb}, 321 * mb, "45 of 321 MB"},
		{[]int64{0, 0, 0, 236 * mb, 281 * mb}, 400 * mb, "281 of 400 MB, 45 MB/s, 3 s left"},
		{[]int64{276 * mb, 321 * mb}, 321 * mb, "321 of 321 MB, 45 MB/s"},
		{[]int64{236 * mb, 281 * mb}, 0, "281 MB, 45 MB/s"},
		{[]int64{236 * mb, 281 * mb}, 250 * mb, "281 MB, 45 MB/s"},
		{[]int64{100 * mb, 200 * mb, 5 * mb}, 321 * mb, "5 of 321 MB"},
		{[]int64{mb, mb}, 321 * mb, "1 of 321 MB, 0 B/s"},
		{[]int64{mb, mb + 1}, 321 * mb, "1 of 321 MB, 1 B/s"},
		{[]int64{1 << 10, 101 << 10}, 900 << 10, "101 of 900 kB, 100 kB/s, 8 s left"},
		{[]int64{gb, gb + 5*mb/2}, 5 * gb / 2, "1 of 2.5 GB, 2.5 MB/s, 10 min left"},
		{[]int64{gb, gb + 100*mb}, 800 * gb, "1.09 of 800 GB, 100 MB/s, 2 h 16 min left"},
		{[]int64{512 * gb, 514 * gb}, 2048 * gb, "0.5 of 2 TB, 2 GB/s, 13 min left"},
	} {
		var m meter
		for i, done := range c.samples {
			m.observe(time.Unix(int64(i), 0), done)
		}
		if got := m.note(c.total); got != c.want {
			t.Errorf("%d of %d: %q, want %q", c.samples, c.total, got, c.want)
		}
	}
}

// TestRateIsSmoothed: one slow second changes the rate a little, and a lasting change takes over.
func TestRateIsSmoothed(t *testing.T) {
	var m meter
	now, done := time.Unix(0, 0), int64(0)
	for _, c := range []struct {
		seconds int
		rate    int64
		want    string
	}{{60, 100 * mb, " 100 MB/s"}, {1, 0, " 90.4 MB/s"}, {60, 20 * mb, " 20.1 MB/s"}} {
		for range c.seconds {
			now, done = now.Add(time.Second), done+c.rate
			m.observe(now, done)
		}
		if got := m.note(0); !strings.HasSuffix(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// TestReport: a step is shown once a second and at its end, and logged only now and then.
func TestReport(t *testing.T) {
	var shown []string
	var logged strings.Builder
	now := time.Unix(0, 0)
	steps := Report(func() time.Time { return now }, func(note string) { shown = append(shown, note) }, slog.New(slog.NewTextHandler(&logged, nil)))
	run := func(total int64) {
		count := steps.Begin("copying")
		for done := int64(1); done <= total; done++ {
			count(done*mb, total*mb)
			now = now.Add(time.Second / 4)
		}
	}
	run(6)
	if want := []string{"copying", "copying: 1 of 6 MB", "copying: 5 of 6 MB, 4 MB/s, 1 s left", "copying: 6 of 6 MB, 4 MB/s"}; !slices.Equal(shown, want) || logged.Len() > 0 {
		t.Errorf("shown %q, logged %q", shown, &logged)
	}
	run(4 * 75)
	if text := logged.String(); strings.Count(text, "\n") != 3 || !strings.Contains(text, `step=copying done="41 of 300 MB, 4 MB/s, 65 s left"`) {
		t.Errorf("logged in 75 s:\n%s", text)
	}
}
