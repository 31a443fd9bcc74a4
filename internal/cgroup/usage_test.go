// SPDX-License-Identifier: Apache-2.0

package cgroup

import (
	"os"
	"testing"
	"testing/fstest"
	"time"
)

func TestUsage(t *testing.T) {
	for version, files := range map[string]fstest.MapFS{
		"v2": {
			"io.stat":  {Data: []byte("8:0 rbytes=100 wbytes=200 rios=1 wios=2 dbytes=9 dios=9\n8:16 rbytes=0 wbytes=400 rios=0 wios=4\n")},
			"cpu.stat": {Data: []byte("nr_throttled 9\nthrottled_usec 5000\n")},
		},
		"v1": {
			"blkio/blkio.throttle.io_serviced":      {Data: []byte("8:0 Read 1\n8:0 Write 6\n8:0 Sync 7\n8:0 Total 7\nTotal 7\n")},
			"blkio/blkio.throttle.io_service_bytes": {Data: []byte("8:0 Read 100\n8:0 Write 600\nTotal 700\n")},
			"cpu/cpu.stat":                          {Data: []byte("nr_throttled 9\nthrottled_time 5000000\n")},
		},
	} {
		dir := t.TempDir()
		if err := os.CopyFS(dir, files); err != nil {
			t.Fatal(err)
		}
		if ops, bytes := DiskUsage(dir); ops != 7 || bytes != 700 || Throttled(dir) != 5*time.Millisecond {
			t.Errorf("%s: %d operations, %d bytes, throttled for %s", version, ops, bytes, Throttled(dir))
		}
	}
}
