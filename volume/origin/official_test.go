// SPDX-License-Identifier: Apache-2.0

package origin

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestExpected(t *testing.T) {
	for name, c := range map[string]struct {
		named, recorded string
		major           int
		want            string
	}{
		"as it was":                {"default", LegacyVolumeRoot, 17, LegacyVolumeRoot},
		"upgraded, mount moved":    {"default", VolumeRoot, 18, VolumeRoot + "/18/docker"},
		"not upgraded, but moved":  {"default", VolumeRoot, 17, VolumeRoot},
		"upgraded from 18":         {"default", VolumeRoot + "/18/docker", 19, VolumeRoot + "/19/docker"},
		"another image's default":  {"default", VolumeRoot + "/18/data", 18, VolumeRoot + "/18/data"},
		"below the mount of 18":    {"default", LegacyVolumeRoot, 18, LegacyVolumeRoot},
		"named by its version":     {VolumeRoot + "/*/data", VolumeRoot + "/17/data", 18, VolumeRoot + "/18/data"},
		"the entrypoint's choice":  {"/data", "/data/pg15", 15, "/data/pg15"},
		"a changed PGDATA":         {"/data/new", "/data/old", 18, "/data/new"},
		"no server was replaced":   {"", LegacyVolumeRoot, 18, LegacyVolumeRoot},
		"what init of 0.3.0 wrote": {VolumeRoot, VolumeRoot + "/18/docker", 18, VolumeRoot + "/18/docker"},
	} {
		if got := Expected(c.named, c.recorded, VolumeRoot+"/"+NodeDir+"/data", c.major); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
	if got := Expected("default", LegacyVolumeRoot, LegacyVolumeRoot+"/"+NodeDir+"/data", 18); got != DefaultFor(18) {
		t.Errorf("upgraded on the mount of 17: %s", got)
	}
}

// TestGuardHasTheImagesVersion: an entrypoint that empties a directory of another version would delete the node's data.
func TestGuardHasTheImagesVersion(t *testing.T) {
	dir, data := adoptedVolume(t)
	must(t, os.WriteFile(filepath.Join(dir, versionFile), []byte("moved\n"), 0o600), Guard(dir, data, 19))
	if got := read(dir, versionFile); got != "19\n" {
		t.Errorf("%s holds %q", versionFile, got)
	}
	must(t, RemoveOtherGuards(dir), RemoveOtherGuards(dir))
	if left, _ := os.ReadDir(dir); len(left) != 1 || !hasDatabase(data) {
		t.Errorf("the guard has left %v", left)
	}
}

func TestCheckOptions(t *testing.T) {
	dir, etc := t.TempDir(), t.TempDir()
	must(t, os.WriteFile(filepath.Join(etc, configFile), nil, 0o600))
	for old, c := range map[string]struct{ has, want string }{
		``:                                      {},
		` "-D" "` + dir + `" "-F" "-h" "*"`:     {},
		` "-c" "work_mem=1MB"`:                  {has: "--work-mem=2MB"},
		` "-c" "listen_addresses=" "-p" "1"`:    {},
		` "--hba-file=` + dir + `/pg_hba.conf"`: {},
		` "-c" "search_path=$user, a b"`:        {has: "-N 5", want: `["postgres", "-N", "5", "-c", "search_path=$$user, a b"]`},
		` "-h" "0.0.0.0"`:                       {want: `["postgres", "-h", "0.0.0.0"]`},
		` "-p" "5433"`:                          {want: `["postgres", "-p", "5433"]`},
		` "-c" "config_file=/etc/my.conf"`:      {want: `"config_file=/etc/my.conf"]`},
		` "-D" "` + etc + `"`:                   {want: `["postgres", "-D", "` + etc + `"]`},
	} {
		must(t, os.WriteFile(filepath.Join(dir, "postmaster.opts"), []byte("/usr/bin/postgres"+old+"\n"), 0o600))
		err := CheckOptions(dir, strings.Fields(c.has))
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v; want %q", old, err, c.want)
		}
	}
}

func TestCheckLeftBehind(t *testing.T) {
	guarded, data := adoptedVolume(t)
	must(t, CheckLeftBehind(""), CheckLeftBehind(guarded))
	if CheckLeftBehind(data) == nil {
		t.Error("a gateway would lead past the server's own data")
	}
}
