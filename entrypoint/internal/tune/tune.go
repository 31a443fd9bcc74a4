// SPDX-License-Identifier: Apache-2.0

package tune

import (
	"strconv"

	"github.com/pgquorum/pgquorum/guc"
)

const (
	mb = 1 << 20
	gb = 1 << 30

	baseReserve   = 64 * mb // PID 1, the watchdog, and the background processes of Postgres
	helperReserve = 32 * mb
	// hostShare: without a limit, the host may run other programs, or all three nodes.
	hostShare          = 4
	defaultConnections = 100
)

// Container is what the settings depend on. Sizes are in bytes, and zero if unknown or unlimited.
type Container struct {
	Limit   int64 // of the cgroup's memory
	Host    int64 // the host's memory
	Shm     int64 // the size of /dev/shm
	Helpers int   // our optional processes: gateway and backups
	Args    []string
}

// Plan is the result of tuning.
type Plan struct {
	Settings []guc.Setting // none if the memory is unknown
	Memory   int64         // that they are sized for
	Limited  bool          // Memory is the container's limit, and not a share of the host's
	SmallShm bool          // a larger /dev/shm would raise a setting
}

// For sizes the settings. None of them has to be as high on a standby as on the primary, so nodes may differ in size.
func For(c Container) Plan {
	p := Plan{Memory: c.Host / hostShare}
	if c.Limit > 0 && (c.Host == 0 || c.Limit <= c.Host) {
		p.Memory, p.Limited = c.Limit, true
	}
	if p.Memory == 0 {
		return p
	}
	usable := max(p.Memory-baseReserve-int64(c.Helpers)*helperReserve, 64*mb)
	buffers := usable / 4
	// A hash table may take twice work_mem.
	work := min(max((usable-buffers)/2/connections(c.Args), mb), 256*mb)
	maintenance := min(max(usable/16, 8*mb), 2*gb)
	if c.Shm > 0 {
		// Parallel workers share memory through /dev/shm, and a statement fails if that is full. One parallel hash join
		// takes up to six times work_mem there, and a parallel VACUUM all of maintenance_work_mem.
		mostWork, mostMaintenance := max(c.Shm/16, mb), max(c.Shm/2, mb)
		p.SmallShm = work > mostWork || maintenance > mostMaintenance
		work, maintenance = min(work, mostWork), min(maintenance, mostMaintenance)
	}
	p.Settings = []guc.Setting{
		setting("shared_buffers", buffers),
		setting("effective_cache_size", usable/4*3),
		setting("work_mem", work),
		setting("maintenance_work_mem", maintenance),
		// Otherwise each of the three workers may take maintenance_work_mem.
		setting("autovacuum_work_mem", min(max(usable/32, 4*mb), gb)),
	}
	return p
}

// connections returns max_connections as far as the command line tells it. The files may not exist yet.
func connections(args []string) int64 {
	n := int64(defaultConnections)
	for _, o := range guc.Options(args) {
		if given, err := strconv.ParseInt(o.Value, 10, 32); o.Name == "max_connections" && err == nil && given > 0 {
			n = given
		}
	}
	return n
}

func setting(name string, bytes int64) guc.Setting {
	return guc.Setting{Name: name, Value: strconv.FormatInt(bytes/mb, 10) + "MB"}
}
