// SPDX-License-Identifier: Apache-2.0

package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/cgroup"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// The checks of `pgquorum doctor` that only a container itself can make: its disk, its /dev/shm, its cgroup limits and
// its machine's load. Each check function measures, and its judge function decides. Load matters because a primary must
// keep renewing its lease, the permission of a majority to serve, and is replaced if it stalls.

// DataLocation tells the checks where a node has its data. Every field may be empty.
type DataLocation struct {
	DataDir  string
	StateDir string   // of a cluster member
	Args     []string // of the server
	User     string   // POSTGRES_USER, of a cluster member
	// IsScript: the image's postgres only starts the real one, so no copy of it is saved for an upgrade.
	IsScript bool
}

// The state of a check.
const (
	OK      = "ok"
	Note    = "note" // a risk that the user may have chosen; it fails nothing
	Trouble = "TROUBLE"
	Unknown = "unknown" // the check could not run
)

func ok(name, format string, a ...any) status.Check {
	return status.Check{Name: name, State: OK, Text: fmt.Sprintf(format, a...)}
}

func trouble(name, format string, a ...any) status.Check {
	return status.Check{Name: name, State: Trouble, Text: fmt.Sprintf(format, a...)}
}

func unknown(name string, err error) status.Check {
	return status.Check{Name: name, State: Unknown, Text: "could not check: " + err.Error()}
}

// Inspect runs the checks of this container. It needs neither Postgres nor a running node.
func Inspect(p DataLocation) status.Facts {
	f := status.Facts{}
	if dir := cmp.Or(p.DataDir, p.StateDir); dir != "" {
		f.Checks = append(f.Checks, checkDisk(dir))
	}
	if p.DataDir != "" {
		f.Settings = Settings(p)
		if p.User != "" {
			f.Settings[userVariable] = p.User
		}
		if rules := conf.ReadHBA(conf.Disk{}, filepath.Join(p.DataDir, hbaFile)); len(rules) > 0 {
			f.Settings[hbaFile] = redactValue(hbaFile, fmt.Sprint(rules))
		}
		f.Checks = append(f.Checks, checkShm("/dev/shm"))
	}
	f.Checks = append(f.Checks, checkLimits(cgroup.Dir, f.Settings["max_connections"]))
	if p.DataDir != "" || p.StateDir != "" { // skipped for a gateway, which holds no lease
		f.Checks = append(f.Checks, checkLoad("/proc"))
	}
	if p.IsScript {
		f.Checks = append(f.Checks, status.Check{Name: "upgrade", State: Note,
			Text: "postgres is a script in this image, so a new major version needs a dump and restore (docs/guides/upgrade.md)"})
	}
	f.At = time.Now().UnixMilli()
	return f
}

const (
	mb = 1 << 20
	gb = 1 << 30
)

// diskSpace returns the free space and size of a file system. A missing path counts as its nearest existing parent.
func diskSpace(path string) (free, size uint64, err error) {
	space, err := fsinfo.SpaceAt(path)
	if errors.Is(err, syscall.ENOENT) && path != filepath.Dir(path) {
		return diskSpace(filepath.Dir(path))
	}
	return uint64(space.Free), uint64(space.Size), err
}

// checkDisk checks the data directory and pg_wal, which may be on another disk.
func checkDisk(dir string) status.Check {
	worst, forData := status.Check{}, uint64(0)
	for _, path := range []string{dir, filepath.Join(dir, "pg_wal")} {
		free, size, err := diskSpace(path)
		if err != nil {
			return unknown("disk", err)
		}
		if path == dir {
			forData = free
		}
		c := judgeDisk(path, free, size)
		if worst.State != Trouble {
			worst = c
		}
	}
	if dataExceeds(dir, forData) {
		worst.Text += "; free space is less than the data size: if this node must be cloned again, it will wait for `pgquorum make-room`"
	}
	// Each is as large as the data, and nothing else reports it.
	if old, _ := filepath.Glob(dir + ".old-*"); len(old) > 0 {
		worst.Text += "; data replaced by a clone is kept in " + strings.Join(old, " and ")
	}
	return worst
}

// dataExceeds reports whether the relations in a data directory take more than the given bytes.
func dataExceeds(dir string, than uint64) bool {
	files, _ := filepath.Glob(filepath.Join(dir, "base", "*", "*"))
	var sum uint64
	for _, f := range files {
		if info, err := os.Lstat(f); err == nil { // Postgres may have deleted it just now
			sum += uint64(info.Size()) //nolint:gosec // never negative
		}
	}
	return sum > than
}

// judgeDisk uses the same threshold as `pgquorum status`.
func judgeDisk(path string, free, size uint64) status.Check {
	if (cluster.Space{Known: true, Size: size, Free: free, Segment: cluster.SegmentBytes}).Pressure(cluster.PressureNone) != cluster.PressureNone {
		return trouble("disk", "%s of %s are free at %s: free disk space or enlarge the volume: on a full disk, writes are refused", bytesize.Format(free), bytesize.Format(size), path)
	}
	return ok("disk", "%s of %s are free", bytesize.Format(free), bytesize.Format(size))
}

// checkShm checks /dev/shm, where parallel queries keep their hash tables.
func checkShm(path string) status.Check {
	_, size, err := diskSpace(path)
	if err != nil {
		return unknown("shm", err)
	}
	return judgeShm(size)
}

func judgeShm(size uint64) status.Check {
	if size < 128*mb {
		return trouble("shm", "/dev/shm has %s, and parallel queries may fail with \"could not resize shared memory segment\": start the container with "+
			"shm_size: 256m (docker run --shm-size=256m)", bytesize.Format(size))
	}
	return ok("shm", "%s", bytesize.Format(size))
}

// checkLimits checks the container's cgroup limits.
func checkLimits(dir, connections string) status.Check {
	killed, err := cgroup.OOMKills(dir)
	if err != nil {
		return unknown("limits", err)
	}
	most, err := cgroup.MaxProcesses(dir)
	if err != nil {
		return unknown("limits", err)
	}
	sessions, _ := strconv.Atoi(connections)
	return judgeLimits(killed, most, sessions)
}

// backgroundProcesses is how many processes Postgres may have besides its client backends.
const backgroundProcesses = 50

func judgeLimits(killed, processes, connections int) status.Check {
	switch {
	case killed > 0:
		return trouble("limits", "the kernel has killed a process %d times because the container's memory was used up: raise its memory limit, "+
			"or lower shared_buffers, work_mem or max_connections", killed)
	case processes > 0 && processes < connections+backgroundProcesses:
		return trouble("limits", "the container may have %d processes, and max_connections is %d: raise pids_limit (docker run --pids-limit) to %d at least",
			processes, connections, connections+backgroundProcesses)
	}
	return ok("limits", "no process was killed for lack of memory")
}

// checkLoad checks the host's load average, which a container sees too.
func checkLoad(proc string) status.Check {
	text, err := os.ReadFile(filepath.Join(proc, "loadavg"))
	if err != nil {
		return unknown("load", err)
	}
	stat, err := os.ReadFile(filepath.Join(proc, "stat"))
	if err != nil {
		return unknown("load", err)
	}
	f := append(strings.Fields(string(text)), "", "")
	waiting, err := strconv.ParseFloat(f[1], 64) // the five-minute average
	if err != nil {
		return unknown("load", err)
	}
	return judgeLoad(waiting, strings.Count(string(stat), "\ncpu")) // the first line is their sum
}

// maxLoadPerCPU is the highest tolerated load per CPU. Less is common on busy machines, and does not endanger leases.
const maxLoadPerCPU = 4

func judgeLoad(waiting float64, cpus int) status.Check {
	if waiting > float64(maxLoadPerCPU*cpus) {
		return trouble("load", "the 5-minute load average is %.0f on %d CPUs: reduce the load "+
			"or add CPUs. A node that stalls for PGQUORUM_LEASE loses its role", waiting, cpus)
	}
	return ok("load", "the 5-minute load average is at most %d per CPU", maxLoadPerCPU)
}
