// SPDX-License-Identifier: Apache-2.0

package mounts

import (
	"slices"
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	const mountinfo = `30 20 8:1 /volumes/a/_data /pg rw - ext4 /dev/sda1 rw
31 30 8:1 /etc/hba /pg/data/pg_hba.conf ro - ext4 /dev/sda1 rw
32 30 0:44 / /pg/data/my\040keys/tls rw - tmpfs tmpfs rw
33 30 8:1 /x /pg/data.old-1/log rw - ext4 /dev/sda1 rw
34 30 8:1 /pg/data/y /pg/data rw - ext4 /dev/sda1 rw
`
	if got := pointsBelow(mountinfo, "/pg/data"); !slices.Equal(got, []string{"pg_hba.conf", "my keys/tls"}) {
		t.Errorf("%q", got)
	}
}

// TestOddLines: a malformed line is skipped, an unusual one is read, and neither hides the lines around it.
func TestOddLines(t *testing.T) {
	const before, after = "1 0 8:1 / /a rw - ext4 /dev/sda1 rw\n", "\n3 1 8:1 / /z rw - ext4 /dev/sda1 rw"
	for _, c := range []struct{ name, line, point string }{
		{"empty", "", ""},
		{"too few fields", "2 1 8:1 / /m rw", ""},
		{"no separator", "2 1 8:1 / /m rw shared:1 ext4 /dev/sda1 rw", ""},
		{"no device number", "2 1 x / /m rw - ext4 /dev/sda1 rw", ""},
		{"optional fields", "2 1 8:1 / /m rw shared:1 master:2 - ext4 /dev/sda1 rw", "/m"},
		{"empty source", "2 1 0:9 / /m rw - tmpfs  rw", "/m"},
		{"empty options", "2 1 0:9 / /m rw - 9p none ", "/m"},
		{"space in the options", "2 1 0:9 / /m rw - cifs //srv/a rw,unc=//srv/My Docs", "/m"},
		{"long options", "2 1 0:9 / /m rw - overlay overlay lowerdir=" + strings.Repeat("/layer:", 20_000), "/m"},
		{"escapes", `2 1 8:1 / /a\040b\011c\012d\134040é\040 rw - ext4 /dev/sda1 rw`, "/a b\tc\nd\\040é "},
		{"incomplete escapes", `2 1 8:1 / /a\9b\04 rw - ext4 /dev/sda1 rw`, `/a\9b\04`},
	} {
		var got []string
		for _, m := range Parse(before + c.line + after) {
			got = append(got, m.Mountpoint)
		}
		want := slices.DeleteFunc([]string{"/a", c.point, "/z"}, func(point string) bool { return point == "" })
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", c.name, got, want)
		}
	}
}
