// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/volume"
)

// Files of a running server with another UID, as in the Alpine images, are not chowned: it would crash.
func TestRunningServerFilesAreNotChowned(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"PG_VERSION": "17\n", "postmaster.pid": "1\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	asked := volume.Request{DataDir: dir, Major: "17"}
	facts, err := volume.Inspect(asked)
	if err != nil {
		t.Fatal(err)
	}
	for uid, waits := range map[int]bool{os.Geteuid(): false, os.Geteuid() + 1: true} {
		m := &member{user: osUser{UID: uid}, stateDir: t.TempDir()}
		m.planAdoption(asked, facts, volume.FindLayout(asked, facts))
		if got := strings.Contains(m.old.Waits, "restart this container"); got != waits || (m.old.Adopt == "") != waits {
			t.Errorf("files of user %d, wanted by %d: %+v", os.Geteuid(), uid, m.old)
		}
	}
}
