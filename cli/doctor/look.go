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
	"github.com/pgquorum/pgquorum/internal/cgroup"
	"github.com/pgquorum/pgquorum/pgctl/conf"
)

// Place is where a node has its data. All may be empty.
type Place struct {
	DataDir  string
	StateDir string   // of a member of a cluster
	Args     []string // of the server
	User     string   // POSTGRES_USER, of a member of a cluster
}

// The state of a check.
const (
	OK      = "ok"
	Trouble = "TROUBLE"
	Unknown = "unknown" // it could not be looked at
)

func ok(name, format string, a ...any) status.Check {
	return status.Check{Name: name, State: OK, Text: fmt.Sprintf(format, a...)}
}

func trouble(name, format string, a ...any) status.Check {
	return status.Check{Name: name, State: Trouble, Text: fmt.Sprintf(format, a...)}
}

func unknown(name string, err error) status.Check {
	return status.Check{Name: name, State: Unknown, Text: "cannot be looked at: " + err.Error()}
}

// Look is what this container finds around itself. It needs neither Postgres nor the node.
func Look(p Place) status.Facts {
	f := status.Facts{}
	if dir := cmp.Or(p.DataDir, p.StateDir); dir != "" {
		f.Checks = append(f.Checks, disk(dir))
	}
	if p.DataDir != "" {
		f.Settings = Settings(p)
		if p.User != "" {
			f.Settings[userVariable] = p.User
		}
		if rules := conf.ReadHBA(conf.Disk{}, filepath.Join(p.DataDir, hbaFile)); len(rules) > 0 {
			f.Settings[hbaFile] = show(hbaFile, fmt.Sprint(rules))
		}
		f.Checks = append(f.Checks, shm("/dev/shm"))
	}
	f.Checks = append(f.Checks, limits(cgroup.Dir, f.Settings["max_connections"]))
	if p.DataDir != "" || p.StateDir != "" { // clients of a gateway notice no delay
		f.Checks = append(f.Checks, load("/proc"))
	}
	f.At = time.Now().UnixMilli()
	return f
}

const (
	mb = 1 << 20
	gb = 1 << 30
)

// room is the size of a file system and what is free there. A path that is not there yet counts as the directory that will hold it.
func room(path string) (free, size uint64, err error) {
	var st syscall.Statfs_t
	for err = syscall.Statfs(path, &st); errors.Is(err, syscall.ENOENT) && path != filepath.Dir(path); err = syscall.Statfs(path, &st) {
		path = filepath.Dir(path)
	}
	if err != nil {
		return 0, 0, fmt.Errorf("%s: %w", path, err)
	}
	return st.Bavail * uint64(st.Bsize), st.Blocks * uint64(st.Bsize), nil //nolint:gosec // it is no negative number
}

// disk looks at the data directory, and at that of the WAL, which may be on a disk of its own.
func disk(dir string) status.Check {
	worst, forData := status.Check{}, uint64(0)
	for _, path := range []string{dir, filepath.Join(dir, "pg_wal")} {
		free, size, err := room(path)
		if err != nil {
			return unknown("disk", err)
		}
		if path == dir {
			forData = free
		}
		if c := judgeDisk(path, free, size); worst.State != Trouble {
			worst = c
		}
	}
	if larger(dir, forData) {
		worst.Text += "; the free room is less than the data take: if they have to be copied anew, this node will wait for `pgquorum make-room`"
	}
	if old, _ := filepath.Glob(dir + ".old-*"); len(old) > 0 { // each is as large as the data, and nothing else tells of it
		worst.Text += "; data that a new copy has replaced are kept in " + strings.Join(old, " and ")
	}
	return worst
}

// larger reports whether the tables of a data directory take more than so many bytes.
func larger(dir string, than uint64) bool {
	files, _ := filepath.Glob(filepath.Join(dir, "base", "*", "*"))
	var sum uint64
	for _, f := range files {
		if info, err := os.Lstat(f); err == nil { // Postgres may have deleted it just now
			sum += uint64(info.Size()) //nolint:gosec // it is no negative number
		}
	}
	return sum > than
}

// judgeDisk calls the same little that `pgquorum status` does.
func judgeDisk(path string, free, size uint64) status.Check {
	if (cluster.Space{Known: true, Size: size, Free: free, Segment: cluster.SegmentBytes}).Room(cluster.RoomEnough) != cluster.RoomEnough {
		return trouble("disk", "%s of %s are free at %s: make room, or enlarge the volume: on a full disk writes are refused", bytes(free), bytes(size), path)
	}
	return ok("disk", "%s of %s are free", bytes(free), bytes(size))
}

// shm looks at the shared memory. Parallel queries use it for their hash tables.
func shm(path string) status.Check {
	_, size, err := room(path)
	if err != nil {
		return unknown("shm", err)
	}
	return judgeShm(size)
}

func judgeShm(size uint64) status.Check {
	if size < 128*mb {
		return trouble("shm", "/dev/shm has %s, and parallel queries may fail with \"could not resize shared memory segment\": start the container with "+
			"shm_size: 256m (docker run --shm-size=256m)", bytes(size))
	}
	return ok("shm", "%s", bytes(size))
}

// limits looks at the control group, where the container's limits are.
func limits(dir, connections string) status.Check {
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

// background is how many processes Postgres may have beside one for each connection.
const background = 50

func judgeLimits(killed, processes, connections int) status.Check {
	switch {
	case killed > 0:
		return trouble("limits", "the kernel has killed a process %d times because the container's memory was used up: raise its memory limit, "+
			"or lower shared_buffers, work_mem or max_connections", killed)
	case processes > 0 && processes < connections+background:
		return trouble("limits", "the container may have %d processes, and max_connections is %d: raise pids_limit (docker run --pids-limit) to %d at least",
			processes, connections, connections+background)
	}
	return ok("limits", "no process was killed for lack of memory")
}

// load looks at the work of the whole machine: a container sees that, too.
func load(proc string) status.Check {
	text, err := os.ReadFile(filepath.Join(proc, "loadavg"))
	if err != nil {
		return unknown("load", err)
	}
	stat, err := os.ReadFile(filepath.Join(proc, "stat"))
	if err != nil {
		return unknown("load", err)
	}
	f := append(strings.Fields(string(text)), "", "")
	waiting, err := strconv.ParseFloat(f[1], 64) // on average of five minutes
	if err != nil {
		return unknown("load", err)
	}
	return judgeLoad(waiting, strings.Count(string(stat), "\ncpu")) // the first line is their sum
}

// overload is how many processes for each processor are too many. Less than that is common on busy machines, and does no harm to leases.
const overload = 4

func judgeLoad(waiting float64, processors int) status.Check {
	if waiting > float64(overload*processors) {
		return trouble("load", "in the last 5 minutes %.0f processes at a time wanted to run or waited for a disk, and the machine has %d processors: give it less work, "+
			"or more processors. A node that does not run for PGQUORUM_LEASE loses its role", waiting, processors)
	}
	return ok("load", "no more than %d processes for each processor, in the last 5 minutes", overload)
}

func bytes(n uint64) string {
	if n >= 10*gb {
		return fmt.Sprintf("%d GB", n/gb)
	}
	return fmt.Sprintf("%d MB", n/mb)
}
