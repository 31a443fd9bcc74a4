// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"regexp"
	"slices"
	"syscall"

	"github.com/pgquorum/pgquorum/internal/cgroup"
)

// oomKills is zero where the kernel does not count them.
func oomKills() int {
	n, _ := cgroup.OOMKills(cgroup.Dir)
	return n
}

var childSignal = regexp.MustCompile(`LOG:  .* was terminated by signal (\d+)`)

// killedForMemory reports whether the OOM killer ended Postgres, given that it has struck in the container while Postgres ran. Its victim may
// have been another process, so any other cause that Postgres names counts more. The log may be in a file, and name none.
func (e Exit) killedForMemory() bool {
	if e.Status.Signal != 0 {
		return e.Status.Signal == syscall.SIGKILL
	}
	for _, line := range slices.Backward(e.Tail) {
		if m := childSignal.FindStringSubmatch(line); m != nil {
			return m[1] == "9"
		}
	}
	return !e.Status.OK()
}
