// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/config"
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

// TestVolumeNames: volumes without a name are known wherever the machine keeps them.
func TestVolumeNames(t *testing.T) {
	for root, want := range map[string]string{
		"/var/lib/docker/volumes/db/_data": "db", "/db/_data": "db", "/var/lib/nerdctl/1/volumes/default/db/_data": "db", "/srv/db": "",
		"/containers/1/volumes/" + hex: hex,
	} {
		if got := (Mount{Root: root}).volumeName(); got != want {
			t.Errorf("%s: %q", root, got)
		}
	}
}

func FuzzParseMounts(f *testing.F) {
	f.Add("36 35 98:0 /m /var/lib/post\\040gres rw - ext4 /dev/x rw\n22 1 0:1 / / rw - overlay overlay rw\n", "/var/lib/post gres/x")
	f.Add("1 2 3 4 /a\\ - tmpfs", "/a")
	f.Fuzz(func(t *testing.T, text, path string) {
		path = filepath.Clean("/" + path)
		at := findMount(ParseMounts(text), path)
		if at.Point != "/" && !config.Inside(path, at.Point) {
			t.Fatalf("%q is not on %q", path, at.Point)
		}
		_ = at.ephemeralReason()
	})
}
