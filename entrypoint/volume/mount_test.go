// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"slices"
	"testing"
)

// TestParseMounts: escapes are decoded in the root and in the mount point, and a malformed line hides no volume.
func TestParseMounts(t *testing.T) {
	got := ParseMounts("22 1 0:20 / / rw - overlay overlay rw\nnot a mount\n" +
		`24 22 8:1 /srv/my\040data /var/lib/post\134gres rw shared:1 - ext4 /dev/sda1 rw` + "\n")
	want := []Mount{
		{Point: "/", Root: "/", Kind: "overlay"},
		{Point: `/var/lib/post\gres`, Root: "/srv/my data", Kind: "ext4"},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
