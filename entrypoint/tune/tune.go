// SPDX-License-Identifier: Apache-2.0

package tune

import (
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/guc"
)

const (
	mb = 1 << 20
	gb = 1 << 30

	baseReserve   = 64 * mb // PID 1, the watchdog, and the background processes of Postgres
	helperReserve = 32 * mb
	// hostShare: without a limit, the host may run other programs, or all three nodes.
	hostShare          = 4
	defaultConnections = 100
	initdbBuffers      = "128MB" // which tuning replaces
)

// Container is what the settings depend on. Sizes are in bytes, and zero if unknown or unlimited.
type Container struct {
	Limit   int64             // of the cgroup's memory
	Host    int64             // the host's memory
	Shm     int64             // the size of /dev/shm
	Helpers int               // our optional processes: gateway and backups
	User    map[string]string // the settings that Postgres starts with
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
	if own := sharedBuffers(c.User["shared_buffers"]); own > 0 && c.User["shared_buffers"] != initdbBuffers {
		buffers = own
	}
	// A hash table may take twice work_mem.
	work := min(max((usable-buffers)/2/connections(c.User), mb), 256*mb)
	maintenance := min(max(usable/16, 8*mb), 2*gb)
	if c.Shm > 0 {
		// Parallel workers share memory through /dev/shm, and a statement fails if that is full. One parallel hash join
		// takes up to six times work_mem there, and a parallel VACUUM all of maintenance_work_mem.
		mostWork, mostMaintenance := max(c.Shm/16, mb), max(c.Shm/2, mb)
		p.SmallShm = work > mostWork || maintenance > mostMaintenance
		work, maintenance = min(work, mostWork), min(maintenance, mostMaintenance)
	}
	p.Settings = []guc.Setting{
		setting("shared_buffers", usable/4),
		setting("effective_cache_size", usable/4*3),
		setting("work_mem", work),
		setting("maintenance_work_mem", maintenance),
		// Otherwise each of the three workers may take maintenance_work_mem.
		setting("autovacuum_work_mem", min(max(usable/32, 4*mb), gb)),
	}
	return p
}

func connections(user map[string]string) int64 {
	if n, _ := guc.Int(user["max_connections"]); n > 0 {
		return int64(n)
	}
	return defaultConnections
}

// sharedBuffers returns a value of that setting in bytes, or zero if it is invalid.
func sharedBuffers(value string) int64 {
	value = strings.TrimSpace(value)
	number := strings.TrimRight(value, "kMGTB")
	n, _ := strconv.ParseFloat(strings.TrimSpace(number), 64)
	return int64(n * map[string]float64{"": 8 << 10, "B": 1, "kB": 1 << 10, "MB": mb, "GB": gb, "TB": gb << 10}[value[len(number):]])
}

func setting(name string, bytes int64) guc.Setting {
	return guc.Setting{Name: name, Value: strconv.FormatInt(bytes/mb, 10) + "MB"}
}
