// SPDX-License-Identifier: Apache-2.0

package tune

import (
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/cgroup"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// Tuner returns a function that tunes for the container of this process, and logs each new result.
func Tuner(helpers int, log *slog.Logger) func(user map[string]string) []guc.Setting {
	var last atomic.Pointer[Plan]
	return func(user map[string]string) []guc.Setting {
		c := measure()
		c.Helpers, c.User = helpers, user
		p := For(c)
		if before := last.Swap(&p); before == nil || !slices.Equal(before.Settings, p.Settings) {
			p.log(log)
		}
		return p.Settings
	}
}

func measure() Container {
	self, _ := os.ReadFile(cgroup.Self) // without it, the root of the mount counts
	c := Container{Limit: cgroup.MemoryLimit(cgroup.Dir, string(self))}
	var host unix.Sysinfo_t
	if unix.Sysinfo(&host) == nil {
		c.Host = int64(host.Totalram) * int64(host.Unit)
	}
	if shm, err := fsinfo.SpaceAt("/dev/shm"); err == nil {
		c.Shm = shm.Size
	}
	return c
}

func (p Plan) log(log *slog.Logger) {
	if len(p.Settings) == 0 {
		log.Warn("configuration", "reason", "PGQUORUM_TUNE has no effect, because the size of the memory is unknown: give the container a memory limit")
		return
	}
	values := make([]string, len(p.Settings))
	for i, s := range p.Settings {
		values[i] = s.Name + "=" + s.Value
	}
	basis := "the container's memory limit"
	if !p.Limited {
		basis = "a quarter of the host's memory, which others may use too: set a memory limit on the container to choose the amount"
	}
	if p.SmallShm {
		basis += "; a larger /dev/shm (shm_size) would allow more work memory"
	}
	log.Info("tuned the memory defaults; explicit settings take precedence", "defaults", strings.Join(values, " "), "memory_mb", p.Memory/mb, "basis", basis)
}
