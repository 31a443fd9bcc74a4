// SPDX-License-Identifier: Apache-2.0

package procfs

import (
	"bytes"
	"io"
	"slices"
	"testing"
)

// TestSearchRegion: a copy of the arguments is found once, wherever a step of the search ends.
func TestSearchRegion(t *testing.T) {
	const name, args = "/usr/lib/postgresql/18/bin/postgres", "\x00-D\x00/data\x00"
	starts := []int64{0, 3*searchStep - int64(len(name+args))}
	for shift := range int64(len(name+args) + 2) {
		starts = append(starts, searchStep-shift, 2*searchStep-shift)
	}
	for _, start := range starts {
		memory := make([]byte, 3*searchStep)
		copy(memory[start:], name+args)
		region := io.NewSectionReader(bytes.NewReader(memory), 0, int64(len(memory)))
		if got := searchRegion(region, []byte(args)); !slices.Equal(got, []int64{start}) {
			t.Errorf("a copy at %d is found at %v", start, got)
		}
	}
}
