// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"fmt"
	"strings"
	"testing"
)

// TestRoom: Postgres does not start unless min_wal_size and max_wal_size each hold two segments, of whatever size initdb has made them.
func TestRoom(t *testing.T) {
	for segment := uint32(1); segment <= 1024; segment *= 2 {
		settings := strings.Join(Control{WALSegmentSize: segment << 20}.Room(), " ")
		var least, most uint32
		if _, err := fmt.Sscanf(settings, "min_wal_size=%dMB max_wal_size=%dMB", &least, &most); err != nil || min(least, most) < 2*segment {
			t.Errorf("segments of %d MB: %s, %v", segment, settings, err)
		}
	}
}
