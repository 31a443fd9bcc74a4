// SPDX-License-Identifier: Apache-2.0

package loop

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// Available returns why loop devices cannot be used, or nil.
func Available() error {
	if os.Geteuid() != 0 {
		return errors.New("mounting loop devices needs root")
	}
	if _, err := os.Stat("/dev/loop-control"); err != nil {
		return fmt.Errorf("find loop devices: %w", err)
	}
	for _, name := range []string{"mkfs.ext4", "mount", "fsfreeze"} {
		if _, err := exec.LookPath(name); err != nil {
			return fmt.Errorf("make a disk: %w", err)
		}
	}
	return nil
}

// Disk is a mounted loop device.
type Disk struct {
	Dir string // where it is mounted

	thaw   io.Closer // ends the freeze; nil: it is not frozen
	frozen *exec.Cmd // the process that thaws
	stuck  *exec.Cmd // a write that hangs
}

// Mount creates a disk of mb MB below dir, which Unmount removes.
func Mount(ctx context.Context, dir string, mb int) (*Disk, error) {
	d := &Disk{Dir: filepath.Join(dir, "disk")}
	if err := os.MkdirAll(d.Dir, 0o755); err != nil {
		return nil, fmt.Errorf("make a disk: %w", err)
	}
	file := filepath.Join(dir, "image")
	err := os.WriteFile(file, nil, 0o600)
	if err == nil {
		err = os.Truncate(file, int64(mb)<<20)
	}
	if err != nil {
		return nil, fmt.Errorf("make a disk: %w", err)
	}
	for _, line := range [][]string{
		{"mkfs.ext4", "-q", "-E", "lazy_itable_init=1", file},
		{"mount", "-o", "loop", file, d.Dir},
	} {
		if _, err := docker.Run(ctx, nil, line[0], line[1:]...); err != nil {
			return nil, err
		}
	}
	return d, nil
}

// Freeze blocks every write to the disk until Thaw, and verifies that with a write. A helper process thaws the disk if
// this program exits first, for any reason.
func (d *Disk) Freeze(ctx context.Context) error {
	if d.thaw != nil {
		return fmt.Errorf("freeze %s: it is frozen", d.Dir)
	}
	thaw := exec.Command("sh", "-c", `fsfreeze -f "$0" && echo frozen && read -r _; fsfreeze -u "$0"`, d.Dir)
	thaw.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // so that Ctrl-C does not kill it with this program
	var said bytes.Buffer
	thaw.Stderr = &said
	in, err := thaw.StdinPipe()
	if err != nil {
		return fmt.Errorf("freeze %s: %w", d.Dir, err)
	}
	out, err := thaw.StdoutPipe()
	if err != nil {
		return fmt.Errorf("freeze %s: %w", d.Dir, err)
	}
	if err := thaw.Start(); err != nil {
		return fmt.Errorf("freeze %s: %w", d.Dir, err)
	}
	d.thaw, d.frozen = in, thaw
	if _, err := out.Read(make([]byte, 1)); err != nil {
		return errors.Join(fmt.Errorf("freeze %s: %w: %s", d.Dir, err, said.String()), d.Thaw())
	}
	d.stuck = exec.Command("touch", filepath.Join(d.Dir, "frozen"))
	if err := d.stuck.Start(); err != nil {
		return errors.Join(fmt.Errorf("write to %s: %w", d.Dir, err), d.Thaw())
	}
	return docker.Wait(ctx, "a write to hang", func(context.Context) error {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", d.stuck.Process.Pid))
		if err == nil && !strings.Contains(string(stat), ") D ") {
			err = fmt.Errorf("its process is %.40q", stat)
		}
		return err
	})
}

// Thaw ends a freeze, and proves that the write of Freeze ends. It does nothing if the disk is not frozen.
func (d *Disk) Thaw() error {
	if d.thaw == nil {
		return nil
	}
	err := errors.Join(d.thaw.Close(), d.frozen.Wait())
	d.thaw = nil
	if d.stuck != nil {
		timer := time.AfterFunc(time.Minute, func() { _ = d.stuck.Process.Kill() })
		defer timer.Stop()
		err = errors.Join(err, d.stuck.Wait())
		d.stuck = nil
	}
	if err != nil {
		return fmt.Errorf("thaw %s: %w", d.Dir, err)
	}
	return nil
}

// Unmount thaws the disk and removes it. What uses it must have ended.
func (d *Disk) Unmount(ctx context.Context) error {
	err := d.Thaw()
	if _, e := docker.Run(ctx, nil, "umount", d.Dir); e != nil {
		return errors.Join(err, e)
	}
	return errors.Join(err, os.RemoveAll(filepath.Dir(d.Dir)))
}
