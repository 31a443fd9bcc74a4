// SPDX-License-Identifier: Apache-2.0

package shaper

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// ThrottleDisk limits a container's writes to the device under one of its directories, and proves that. The limit ends with
// heal, or with the container.
func ThrottleDisk(ctx context.Context, c docker.Container, dir string, iops int) (heal func(context.Context) error, err error) {
	pid, err := c.Init()
	if err != nil {
		return nil, err
	}
	device, err := wholeDevice(fmt.Sprintf("/proc/%d/root%s", pid, dir))
	if err != nil {
		return nil, fmt.Errorf("find the block device under %s: %w", dir, err)
	}
	limit, err := writeLimitOf(pid)
	if err != nil {
		return nil, err
	}
	if err := limit.set(device, strconv.Itoa(iops)); err != nil {
		return nil, fmt.Errorf("throttle a disk, as root: %w", err)
	}
	heal = func(context.Context) error {
		if err := limit.set(device, limit.none); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	return heal, proveThrottled(ctx, c, dir, iops)
}

// wholeDevice returns MAJOR:MINOR. The kernel throttles no partition.
func wholeDevice(path string) (string, error) {
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		return "", err
	}
	dir := fmt.Sprintf("/sys/dev/block/%d:%d/", unix.Major(st.Dev), unix.Minor(st.Dev))
	if _, err := os.Stat(dir + "partition"); err == nil {
		dir += "../"
	}
	text, err := os.ReadFile(dir + "dev")
	return strings.TrimSpace(string(text)), err
}

// writeLimit is the control file of a cgroup, with the syntax of its version.
type writeLimit struct{ file, key, none string }

var (
	cgroupV1 = regexp.MustCompile(`(?m)^\d+:blkio:(/.+)$`)
	cgroupV2 = regexp.MustCompile(`(?m)^0::(/.+)$`)
)

func writeLimitOf(pid int) (writeLimit, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	if m := cgroupV1.FindStringSubmatch(string(text)); m != nil {
		return writeLimit{"/sys/fs/cgroup/blkio" + m[1] + "/blkio.throttle.write_iops_device", "", "0"}, nil
	}
	if m := cgroupV2.FindStringSubmatch(string(text)); m != nil {
		return writeLimit{"/sys/fs/cgroup" + m[1] + "/io.max", "wiops=", "max"}, nil
	}
	return writeLimit{}, errors.Join(err, fmt.Errorf("process %d has no cgroup for I/O", pid))
}

func (l writeLimit) set(device, value string) error {
	return os.WriteFile(l.file, []byte(device+" "+l.key+value), 0)
}

// proveThrottled times a second's worth of writes, inside the container: docker exec alone may take as long.
func proveThrottled(ctx context.Context, c docker.Container, dir string, iops int) error {
	const script = `TIMEFORMAT=%Rs; time dd if=/dev/zero of="$0" bs=4k count=$1 oflag=direct status=none; rm "$0"`
	res, err := c.Exec(ctx, "env", "LC_ALL=C", "bash", "-ec", script, dir+"/throttled", strconv.Itoa(iops+1))
	if err != nil {
		return err
	}
	if took, err := time.ParseDuration(strings.TrimSpace(res.Stderr)); err != nil || took < time.Second/2 {
		return fmt.Errorf("%d writes at %d a second: %s", iops+1, iops, res.Stderr)
	}
	return nil
}
