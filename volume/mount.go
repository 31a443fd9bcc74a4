// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/mounts"
)

// Mount is one line of /proc/self/mountinfo: what is mounted, and where.
type Mount struct {
	Point string
	Root  string // the directory of the file system that is seen at Point
	Kind  string // of the file system
}

// ParseMounts parses the contents of /proc/self/mountinfo. It skips malformed lines.
func ParseMounts(text string) []Mount {
	var out []Mount
	for _, m := range mounts.Parse(text) {
		out = append(out, Mount{Point: m.Mountpoint, Root: m.Root, Kind: m.FSType})
	}
	return out
}

// findMount returns the mount that contains a path, which need not exist. Later mounts cover earlier ones.
func findMount(mounts []Mount, name string) Mount {
	best := Mount{Point: "/"}
	for _, m := range mounts {
		if config.Inside(name, m.Point) && len(m.Point) >= len(best.Point) {
			best = m
		}
	}
	return best
}

func isMountPoint(mounts []Mount, point string) bool {
	return slices.ContainsFunc(mounts, func(m Mount) bool { return m.Point == point })
}

// volumeName matches the directories in which Docker, Podman and nerdctl keep their volumes, perhaps on a disk of their
// own. containerd has the last form, for volumes that an image declares.
var volumeName = regexp.MustCompile(`/([^/]+)/_data$|/volumes/([0-9a-f]{64})$`)

// volumeName returns the name of the volume, or "" for a bind mount or any other mount.
func (m Mount) volumeName() string {
	if found := volumeName.FindStringSubmatch(path.Clean(m.Root)); found != nil {
		return found[1] + found[2]
	}
	return ""
}

// anonymousName matches the generated name of an anonymous volume.
var anonymousName = regexp.MustCompile(`^[0-9a-f]{64}$`)

func (m Mount) anonymous() bool { return anonymousName.MatchString(m.volumeName()) }

// ephemeralReason returns why a mount does not outlive the container, or "".
func (m Mount) ephemeralReason() string {
	switch {
	case m.Point == "/":
		return "is on the container's own file system, which is lost with the container"
	case slices.Contains([]string{"tmpfs", "ramfs", "overlay"}, m.Kind):
		return "is on a " + m.Kind + " (mounted at " + m.Point + "), which is lost with the container"
	case m.anonymous():
		return "is on an anonymous volume (mounted at " + m.Point + "), which the next container does not get"
	}
	return ""
}

// EphemeralReason returns why a path does not outlive the container. It returns "" if it does, or if the mounts cannot be read.
func EphemeralReason(path string) string {
	mounts, err := readMounts()
	if err != nil {
		return ""
	}
	f := Facts{Mounts: mounts, Real: map[string]string{}}
	f.resolve(path)
	return f.mountOf(path).ephemeralReason()
}

// MountPointOf returns the mount point of the mount that contains a path.
func MountPointOf(path string) (string, error) {
	mounts, err := readMounts()
	return findMount(mounts, path).Point, err
}

// OnSameMount reports whether a rename can lead from one path to the other.
func OnSameMount(a, b string) bool {
	mounts, _ := readMounts() // without them all is one
	f := Facts{Mounts: mounts, Real: map[string]string{}}
	f.resolve(a)
	f.resolve(b)
	return f.mountOf(a) == f.mountOf(b)
}

// NameAt returns the name and the mount point of the volume that contains a path. The name is empty for any other mount.
func NameAt(path string) (name, point string) {
	mounts, _ := readMounts() // without them no name is known
	m := findMount(mounts, path)
	return m.volumeName(), m.Point
}

// IsMountPoint reports whether path is a mount point.
func IsMountPoint(path string) bool {
	point, err := MountPointOf(path)
	return err == nil && point == path
}

func readMounts() ([]Mount, error) {
	text, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, fmt.Errorf("read mounts: %w", err)
	}
	return ParseMounts(string(text)), nil
}
