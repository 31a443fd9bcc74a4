// SPDX-License-Identifier: Apache-2.0

package bytesize

import (
	"math"
	"testing"
)

func TestFormat(t *testing.T) {
	for bytes, want := range map[uint64]string{
		0: "0 B", 1023: "1023 B", 1024: "1 kB", 5000: "4.88 kB", 1<<20 - 1: "1023 kB", 128 << 20: "128 MB", 1280 << 20: "1.25 GB",
		9 << 30: "9 GB", 10<<30 - 1: "9.99 GB", 10752 << 20: "10.5 GB", 100<<30 + 900<<20: "100 GB", 3 << 40: "3 TB", math.MaxUint64: "16 EB",
	} {
		if got := Format(bytes); got != want {
			t.Errorf("%d: %q, want %q", bytes, got, want)
		}
	}
}

func TestPart(t *testing.T) {
	for part, want := range map[int64]string{0: "0 of 2 GB", 512 << 20: "0.5 of 2 GB", 2<<30 - 1: "1.99 of 2 GB", 2 << 30: "2 of 2 GB"} {
		if got := Part(part, 2<<30); got != want {
			t.Errorf("%d: %q, want %q", part, got, want)
		}
	}
}
