// SPDX-License-Identifier: Apache-2.0

package origin

// The official image has its data in /var/lib/postgresql/data up to version 17, and its users mount a volume there. From
// 18 on, the data is in /var/lib/postgresql/MAJOR/docker, and they mount /var/lib/postgresql. A swapped project follows
// its image's tag, so the place where a single server would look may change long after the data has left it.
//
// A project of Compose is swapped if an override file from `pgquorum init` puts a cluster in the place of its single
// server. The cluster has to know that place, to keep a server from starting there, and to move the data back.

import (
	"path/filepath"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
)

// The official image's volume from version 18 on, its volume before that, and the version that changed it.
const (
	VolumeRoot          = "/var/lib/postgresql"
	LegacyVolumeRoot    = VolumeRoot + "/data"
	FirstVersionedMajor = 18
)

// VersionedDirs is a pattern for the official image's data directory from version 18 on.
const VersionedDirs = VolumeRoot + "/*/docker"

// NodeDir is the directory on a swapped project's volumes that has a node's data and state.
const NodeDir = datadir.NodeDir

// DefaultFor returns the official image's data directory.
func DefaultFor(major int) string {
	if major < FirstVersionedMajor {
		return LegacyVolumeRoot
	}
	return ForMajor(VersionedDirs, major)
}

// ForMajor returns the directory that a pattern such as VersionedDirs stands for in one major version.
func ForMajor(pattern string, major int) string {
	return strings.Replace(pattern, "/*/", "/"+strconv.Itoa(major)+"/", 1)
}

// Expected returns where the user's own compose file has a server of this major version look for its data. named is
// PGQUORUM_ADOPT_FROM, recorded the directory from which the data came, and dataDir that of the node.
func Expected(named, recorded, dataDir string, major int) string {
	if named == config.AdoptFromDefault {
		if major >= FirstVersionedMajor && isOfficial(recorded, dataDir) {
			return DefaultFor(major)
		}
		return recorded
	}
	named = ForMajor(named, major)
	foundThere := config.Inside(recorded, named) // an image's entrypoint may choose a directory below PGDATA
	if named == "" || foundThere {
		return recorded
	}
	return named
}

// isOfficial reports whether some version of the official image has had its data in dir. The root of the volume counts,
// because the data of 17 appears there once the mount is moved for 18. LegacyVolumeRoot counts only as that root: below it,
// it is another image's choice.
func isOfficial(dir, dataDir string) bool {
	isVersioned, _ := filepath.Match(VersionedDirs, dir) // the pattern is valid
	isLegacyRoot := dir == LegacyVolumeRoot && config.Inside(dataDir, dir)
	return isVersioned || isLegacyRoot || dir == VolumeRoot
}

// MovedMount returns where the user's file now mounts the volume of a swapped project, if the override still expects it
// at the other of the two official places. Otherwise it returns "". Every node then sees the first node's volume there,
// and the first node has none where its PGDATA is.
func MovedMount(dataDir string, isMountPoint func(string) bool) string {
	own := filepath.Dir(dataDir)
	if filepath.Base(own) != NodeDir {
		return ""
	}
	for _, root := range []string{VolumeRoot, LegacyVolumeRoot} {
		other := filepath.Join(root, NodeDir)
		isOwn := resolved(other) == resolved(own) // some images of 18 link the old place to the new
		if fsinfo.HasEntry(other) && !isOwn && isMountPoint(root) {
			return root
		}
	}
	return ""
}

// resolved follows the symbolic links of a path that exists.
func resolved(path string) string {
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		return path
	}
	return target
}
