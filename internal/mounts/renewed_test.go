// SPDX-License-Identifier: Apache-2.0

package mounts

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestRenewable(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(os.WriteFile(dir+"/file", nil, 0o600), os.Mkdir(dir+"/volume", 0o700), os.Mkdir(dir+"/deleted", 0o700)); err != nil {
		t.Fatal(err)
	}
	table := strings.ReplaceAll(`30 20 8:1 /volumes/a/_data DIR/volume rw - ext4 /dev/sda1 rw
31 20 8:1 /shop/pg_hba.conf.bak DIR/file ro - ext4 /dev/sda1 rw
32 20 8:1 /shop/conf//deleted DIR/deleted ro - ext4 /dev/sda1 rw
33 20 0:5 /sysrq-trigger DIR/file ro - proc proc rw
`, "DIR", dir)
	if got := renewableIn(table); !slices.Equal(got, []string{dir + "/file", dir + "/deleted"}) {
		t.Errorf("%q", got)
	}
}

func TestRenewed(t *testing.T) {
	dir := t.TempDir()
	var r Renewed
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(dir+"/"+name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	renew := func(name string) {
		t.Helper()
		f, err := os.OpenFile(dir+"/"+name, unix.O_PATH, 0)
		if err != nil {
			t.Fatal(err)
		}
		r.Renew(dir+"/own", f)
	}
	expect := func(when, name, want string) {
		t.Helper()
		if got, err := r.ReadFile(dir + "/" + name); string(got) != want {
			t.Errorf("%s, %s has %q, want %q: %v", when, name, got, want, err)
		}
	}
	write("own", "first")
	write("own.bak", "other")
	write("newer", "second")
	if err := os.Symlink("own", dir+"/link"); err != nil {
		t.Fatal(err)
	}
	expect("at first", "own", "first")
	renew("newer")
	expect("after a renewal", "own", "second")
	expect("after a renewal", "link", "second")
	expect("after a renewal", "own.bak", "other")
	write("newer", "edited")
	expect("after an edit in place", "own", "edited")
	if err := os.Remove(dir + "/newer"); err != nil {
		t.Fatal(err)
	}
	expect("after the next replacement", "own", "edited")
	renew("own")
	expect("after the first file has come back", "own", "first")
}

func TestOpenPointOpensOnlyMounts(t *testing.T) {
	if f := OpenPoint(t.TempDir()); f != nil {
		t.Errorf("%s is open", f.Name())
	}
	f := OpenPoint("/proc")
	if f == nil {
		t.Fatal("/proc is no mount")
	}
	f.Close()
}
