// SPDX-License-Identifier: Apache-2.0

package mounts

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// BirthTime returns a directory's creation time, which no copy tool can preserve, or "" if the file system does not
// record it.
func BirthTime(dir string) string {
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, dir, 0, unix.STATX_BTIME, &st); err != nil ||
		st.Mask&unix.STATX_BTIME == 0 || st.Btime.Sec == 0 {
		return ""
	}
	return fmt.Sprintf("%d.%09d", st.Btime.Sec, st.Btime.Nsec)
}
