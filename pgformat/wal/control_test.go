// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"
)

// TestWALSizeSettings: Postgres does not start unless min_wal_size and max_wal_size each hold two segments, of whatever
// size initdb has made them.
func TestWALSizeSettings(t *testing.T) {
	for segment := uint32(1); segment <= 1024; segment *= 2 {
		settings := strings.Join(Control{WALSegmentSize: segment << 20}.WALSizeSettings(), " ")
		var least, most uint32
		if _, err := fmt.Sscanf(settings, "min_wal_size=%dMB max_wal_size=%dMB", &least, &most); err != nil || min(least, most) < 2*segment {
			t.Errorf("segments of %d MB: %s, %v", segment, settings, err)
		}
	}
}

func TestControlRefuses(t *testing.T) {
	b := make([]byte, 8192)
	if _, err := ParseControl(b); err == nil {
		t.Error("accepted zeros")
	}
	binary.LittleEndian.PutUint32(b[8:], 1300)
	if _, err := ParseControl(b); !errors.Is(err, ErrControlChecksum) {
		t.Error(err)
	}
	if _, err := ParseControl(b[:100]); err == nil {
		t.Error("accepted a short file")
	}
}

func FuzzControl(f *testing.F) {
	f.Add(make([]byte, 8192))
	f.Fuzz(func(t *testing.T, b []byte) { _, _ = ParseControl(b) })
}
