// SPDX-License-Identifier: Apache-2.0

package origin

import (
	"fmt"
	"path/filepath"
)

// The official image's volume from version 18 on, and before.
const (
	volumeRoot          = "/var/lib/postgresql"
	legacyVolumeRoot    = volumeRoot + "/data"
	firstVersionedMajor = 18
)

// OfficialDefault stands, in PGQUORUM_ADOPT_FROM, for the official image's data directory, whatever its major version.
const OfficialDefault = volumeRoot + "/*/docker"

// NodeDir is the directory on a swapped project's volumes that has a node's data and state.
const NodeDir = "pgquorum-cluster"

// DefaultFor returns the official image's data directory.
func DefaultFor(major int) string {
	if major < firstVersionedMajor {
		return legacyVolumeRoot
	}
	return fmt.Sprintf("%s/%d/docker", volumeRoot, major)
}

// Expected returns where the user's own compose file has a server of this major version look for its data. named is
// PGQUORUM_ADOPT_FROM, and recorded the directory from which the data came. The file may have changed since: a new tag
// moves the official image's default, and so does a moved mount.
func Expected(named, recorded string, major int) string {
	if named == OfficialDefault && major >= firstVersionedMajor {
		return DefaultFor(major)
	}
	below, err := filepath.Rel(named, recorded)
	foundThere := err == nil && filepath.IsLocal(below) // an image's entrypoint may choose a directory below PGDATA
	if named == "" || named == OfficialDefault || foundThere {
		return recorded
	}
	return named
}

// MovedMount returns the mount point of a swapped node's volume, if that is no longer the one that dataDir is below.
// Otherwise it returns "". The official image asks for such a move from version 18 on. The override then still mounts the
// other nodes' own volumes at the old place, and all nodes get the first one's at the new.
func MovedMount(dataDir string) string {
	if filepath.Base(filepath.Dir(dataDir)) != NodeDir {
		return ""
	}
	for _, root := range []string{volumeRoot, legacyVolumeRoot} {
		nodeDir := filepath.Join(root, NodeDir)
		if nodeDir != filepath.Dir(dataDir) && exists(filepath.Join(nodeDir, "pgquorum", "identity.json")) {
			return root
		}
	}
	return ""
}
