// SPDX-License-Identifier: Apache-2.0

package mounts

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// diskTypes are the file systems that are known to live on a disk of the machine that mounts them. The last two are how
// Docker Desktop shows a directory of its computer.
var diskTypes = []string{"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs", "overlay", "fakeowner", "fuse.grpcfuse"}

// OnDisk reports whether a directory, which need not exist, is known to be on a disk of this machine.
func OnDisk(dir string) bool {
	table, _ := os.ReadFile("/proc/self/mountinfo") // without it nothing is known
	return onDisk(string(table), filepath.Clean(dir))
}

func onDisk(table, dir string) bool {
	// Ask the table first, because following links would hang on a network share whose server is away.
	return slices.Contains(diskTypes, typeAt(table, dir)) && slices.Contains(diskTypes, typeAt(table, resolve(dir)))
}

// typeAt returns the type of the file system that holds a path. Later mounts cover earlier ones.
func typeAt(table, path string) (fsType string) {
	longest := 0
	for _, m := range Parse(table) {
		holds := strings.HasPrefix(path+"/", strings.TrimSuffix(m.Mountpoint, "/")+"/")
		if holds && len(m.Mountpoint) >= longest {
			fsType, longest = m.FSType, len(m.Mountpoint)
		}
	}
	return fsType
}

// resolve follows the links in that part of a path which exists.
func resolve(path string) string {
	resolved, err := filepath.EvalSymlinks(path)
	if err == nil {
		return resolved
	}
	parent := filepath.Dir(path)
	if parent == path {
		return path
	}
	return filepath.Join(resolve(parent), filepath.Base(path))
}
