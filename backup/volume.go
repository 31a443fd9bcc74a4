// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/mounts"
)

// A cluster that runs on a copy of another's volumes must not write to the original's backups, but every file in it is
// the same. Only the creation time of a directory differs. So each node records that time in a file while its cluster
// writes backups, and a mismatch at a later start shows a copy. One original volume vouches for the whole cluster.
// Without any, an operator must confirm that this is the real one, which is called a takeover (PROTOCOL 19.12).

// inspectVolume compares the birth time of VolumeFile's directory with the one recorded in the file.
func (a *Archiver) inspectVolume() {
	recorded, err := os.ReadFile(a.VolumeFile)
	birth := mounts.BirthTime(filepath.Dir(a.VolumeFile))
	if err != nil || birth == "" {
		return
	}
	a.updateStatus(func(out *cluster.Archive, _ *problems) {
		out.Volume = cluster.VolumeCopied
		if string(recorded) == birth {
			out.Volume = cluster.VolumeOriginal
		}
	})
}

// adoptVolume records this volume as an original once its cluster writes backups, so that a single volume can be moved
// without a takeover.
func (a *Archiver) adoptVolume() {
	state, _ := a.currentState()
	// Either this node is the primary that may write, or it is a standby whose primary reports (Told) that it has
	// archived WAL, and has no doubt that the backups are its cluster's.
	writing := a.writerFor(state) != nil || (state.Follows && state.Told.Sent != 0 && !state.Told.Doubt)
	if writing {
		a.recordVolume()
	}
}

// recordVolume makes this volume an original. A primary does that before it writes, because a copy is admitted only to an
// empty folder: after a restart, its own WAL would keep it out.
func (a *Archiver) recordVolume() {
	if a.VolumeFile == "" || a.volume() == cluster.VolumeOriginal {
		return
	}
	// After a failure, the next call tries again.
	if birth := mounts.BirthTime(filepath.Dir(a.VolumeFile)); birth != "" && durable.WriteFile(a.VolumeFile, []byte(birth)) == nil {
		a.inspectVolume()
	}
}

func (a *Archiver) volume() cluster.Volume {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.status.Volume
}

// onCopiedVolumes reports whether the cluster runs on copied volumes and on no original one.
func onCopiedVolumes(own cluster.Volume, others []StandbyInfo) bool {
	all := []cluster.Volume{own}
	for _, o := range others {
		all = append(all, o.Volume)
	}
	return slices.Contains(all, cluster.VolumeCopied) && !slices.Contains(all, cluster.VolumeOriginal)
}
