// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package image

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// foreignEntrypoint resembles that of Docker's hardened images: no init scripts, no "postgres" argument, and sourcing
// it execs the server.
const foreignEntrypoint = "#!/bin/bash\necho the foreign entrypoint runs\nexec postgres \"$@\"\n"

// foreignFiles are mounts that hide the official scripts and the tools they need: foreignEntrypoint, and non-executable
// files in place of the others.
func foreignFiles(t *testing.T) map[string]string {
	t.Helper()
	dir := t.TempDir()
	foreign, nothing := filepath.Join(dir, "foreign"), filepath.Join(dir, "nothing")
	for path, c := range map[string]struct {
		text string
		mode os.FileMode
	}{foreign: {foreignEntrypoint, 0o755}, nothing: {"", 0o644}} {
		if err := errors.Join(os.WriteFile(path, []byte(c.text), c.mode), os.Chmod(path, c.mode)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	files := map[string]string{"/usr/local/bin/docker-entrypoint.sh": foreign}
	for _, name := range []string{"/usr/local/bin/docker-ensure-initdb.sh", "/usr/bin/gzip", "/usr/bin/xz", "/usr/bin/zstd"} {
		files[name] = nothing
	}
	return files
}

// TestForeignImage: an image without the official scripts, whose configuration is written at each start, works as a
// single server and as a cluster.
func TestForeignImage(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	files := foreignFiles(t)
	const (
		conf     = "/etc/postgresql/written.conf"
		prestart = "test -z \"$PGQUORUM_SECRET_FILE\" && id -u >/run/who && printf \"listen_addresses = '*'\\nwork_mem = 9MB\\n\" >" + conf
	)
	clean := func(log string) {
		t.Helper()
		if strings.Contains(log, "the foreign entrypoint runs") {
			t.Error("the foreign entrypoint was run")
		}
	}

	var mounts []string
	for path, file := range files {
		mounts = append(mounts, "-v", file+":"+path+":ro")
	}
	c := harness.StartServer(t, docker.Options{
		Env: []string{"PGQUORUM_PRESTART=" + prestart, "POSTGRES_DB=it's my shop"}, Flags: mounts, Args: []string{"-c", "config_file=" + conf},
	})
	if got := harness.Query(t, c, "select current_setting('work_mem') || count(*) from pg_database where datname = 'it''s my shop'"); got != "9MB1" {
		t.Errorf("the single server has %s", got)
	}
	harness.WaitLog(t, c, harness.ReadyLine, 2) // many tools wait for the second one
	clean(harness.Logs(t, c))

	tc := harness.StartCluster(t, harness.Options{
		Files: files, Args: []string{"-c", "config_file=" + conf},
		Env: map[string]string{"PGQUORUM_PRESTART": strings.ReplaceAll(prestart, "$", "$$")},
	})
	founder := tc.PrimaryNode()
	tc.KillAndAwaitFailover(founder)
	tc.WaitForWrite() // the writers log in with the password, from outside
	tc.Must(tc.ContainerOf(founder).Restart(tc.Ctx))
	tc.AwaitRedundancy()
	for _, node := range tc.Nodes() {
		got, err := tc.SQL(tc.Ctx, node, "select count(*) || current_setting('work_mem') || pg_read_file('/run/who') from hook")
		if err != nil || strings.TrimSpace(got) != "19MB0" {
			t.Errorf("%s has %q, %v; the hook ran once, and the command before the start as root", node, got, err)
		}
	}
	tc.StopAndVerify()
	clean(tc.Logs(tc.Ctx))
}
