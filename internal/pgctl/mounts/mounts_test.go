// SPDX-License-Identifier: Apache-2.0

package mounts

import (
	"slices"
	"testing"
)

func TestParse(t *testing.T) {
	const mountinfo = `30 20 8:1 /volumes/a/_data /pg rw - ext4 /dev/sda1 rw
31 30 8:1 /etc/hba /pg/data/pg_hba.conf ro - ext4 /dev/sda1 rw
32 30 0:44 / /pg/data/my\040keys/tls rw - tmpfs tmpfs rw
33 30 8:1 /x /pg/data.old-1/log rw - ext4 /dev/sda1 rw
34 30 8:1 /pg/data/y /pg/data rw - ext4 /dev/sda1 rw
`
	if got := parse(mountinfo, "/pg/data"); !slices.Equal(got, []string{"pg_hba.conf", "my keys/tls"}) {
		t.Errorf("%q", got)
	}
}
