// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"testing"

	"github.com/pgquorum/pgquorum/internal/cgroup"
)

func TestSpareRoom(t *testing.T) {
	for _, c := range []struct {
		taken, want int
		memory      cgroup.Memory
	}{
		{5, 70, cgroup.Memory{Available: -1 << 30}}, // no limit
		{80, -5, cgroup.Memory{Total: 4 << 30, Available: 3 << 30}},
		{5, 10, cgroup.Memory{Total: 400 << 20, Available: 140 << 20}},
		{5, -10, cgroup.Memory{Total: 400 << 20, Available: 60 << 20}},
	} {
		if got := spareRoom(100, c.taken, c.memory); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
