// SPDX-License-Identifier: Apache-2.0

package gauge

import (
	"os"
	"testing"
	"time"
)

func TestMeasureLeavesNoFile(t *testing.T) {
	var g Gauge
	dir := t.TempDir()
	if s := g.Measure(t.Context(), Order{Dir: dir + "/missing", Disk: true}); s.Fsync != 0 || s.TrialWrites != 0 || s.Traffic != 0 {
		t.Errorf("figures without a disk or an earlier reading: %+v", s)
	}
	if err := new(disk).open(dir); err != nil {
		t.Skipf("this file system is not measured: %v", err)
	}
	s := g.Measure(t.Context(), Order{Dir: dir})
	if files, _ := os.ReadDir(dir); s.Fsync == 0 || len(files) > 0 {
		t.Errorf("%+v, and the files %v", s, files)
	}
}

func TestTraffic(t *testing.T) {
	heard, sent := parseTraffic(" face |bytes packets\n    lo: 9 1 0 0 0 0 0 0 9 1\n  eth0:300 1 0 0 0 0 0 0 700 1\n")
	if heard != 300 || sent != 700 {
		t.Errorf("%d bytes in, %d out", heard, sent)
	}
	var c counter
	now := time.Now()
	if got := [...]int64{c.rate(now, 100), c.rate(now.Add(2*time.Second), 700), c.rate(now.Add(time.Hour), 1e9)}; got != [...]int64{0, 300, 0} {
		t.Errorf("rates %v", got)
	}
}
