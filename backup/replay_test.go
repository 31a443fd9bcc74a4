// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestNewLibraryInArguments(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct {
		arguments string
		began     time.Duration // the base backup, after the server's start
		want      bool
	}{
		{`"-c" "shared_preload_libraries=old,new"`, -time.Hour, true},
		{`"--shared-preload-libraries=new" "-c" "port=1"`, -time.Hour, true},
		{`"-c" "shared_preload_libraries=old"`, -time.Hour, false},
		{`"-c" "session_preload_libraries=new"`, -time.Hour, false},
		{`"-c" "shared_preload_libraries=new"`, time.Hour, false}, // a standby without it must not cause backup after backup
	} {
		os.WriteFile(filepath.Join(dir, "postmaster.opts"), []byte(`postgres "-D" "data" `+c.arguments+"\n"), 0o600)
		if got := preloadsMoreThan(dir, BaseBackup{Began: time.Now().Add(c.began), Libraries: "other, old"}); got != c.want {
			t.Errorf("%+v: a base backup is due: %t", c, got)
		}
	}
}
