// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
)

// birth is when a directory was created. No program that copies files can carry that over. Empty: the file system does not keep it.
func birth(dir string) string {
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, dir, 0, unix.STATX_BTIME, &st); err != nil || st.Mask&unix.STATX_BTIME == 0 || st.Btime.Sec == 0 {
		return ""
	}
	return fmt.Sprintf("%d.%09d", st.Btime.Sec, st.Btime.Nsec)
}

// lookAtVolume compares the birth of VolumeFile's directory with the one noted in the file.
func (a *Archiver) lookAtVolume() {
	noted, err := os.ReadFile(a.VolumeFile)
	born := birth(filepath.Dir(a.VolumeFile))
	if err != nil || born == "" {
		return
	}
	a.say(func(out *cluster.Archive, _ *troubles) {
		if out.Volume = cluster.VolumeCopied; string(noted) == born {
			out.Volume = cluster.VolumeOriginal
		}
	})
}

// adoptVolume notes this volume as an original once its cluster writes backups. So a single volume can be moved without a takeover.
func (a *Archiver) adoptVolume() {
	at, _ := a.look()
	writing := a.writes(at) != nil || at.Follows && at.Told.Sent != 0 && !at.Told.Doubt
	if !writing || a.VolumeFile == "" || a.volume() == cluster.VolumeOriginal {
		return
	}
	if born := birth(filepath.Dir(a.VolumeFile)); born != "" && durable.WriteFile(a.VolumeFile, []byte(born)) == nil { // else it is tried again
		a.lookAtVolume()
	}
}

func (a *Archiver) volume() cluster.Volume {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.said.Volume
}

// onCopies reports whether a cluster runs on copied volumes, and on no original one.
func onCopies(own cluster.Volume, others []Candidate) bool {
	all := []cluster.Volume{own}
	for _, o := range others {
		all = append(all, o.Volume)
	}
	return slices.Contains(all, cluster.VolumeCopied) && !slices.Contains(all, cluster.VolumeOriginal)
}
