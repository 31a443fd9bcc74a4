// SPDX-License-Identifier: Apache-2.0

package initdb

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestEntrypoint: only a script made to be sourced counts as official. Others may exit the shell or start a server.
func TestEntrypoint(t *testing.T) {
	const name = "docker-entrypoint.sh"
	official, err := os.ReadFile("../../../images/base/" + name)
	if err != nil {
		t.Fatal(err)
	}
	guard := "if ! _is_sourced; then"
	for what, c := range map[string]struct {
		text string
		ours bool
	}{
		"official":                    {string(official), false},
		"hardened":                    {"#!/bin/bash\nfile_env POSTGRES_PASSWORD\ninitdb\nexec postgres \"$@\"\n", true},
		"wrapper":                     {"#!/bin/bash\n# then docker_init_database_dir, docker_process_init_files\nexec real-entrypoint.sh \"$@\"\n", true},
		"official functions, no test": {strings.Replace(string(official), guard, "if true; then", 1), true},
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, name)
		write(t, path, c.text, 0o755)
		if found, ours := FindEntrypoint(name, []string{"PATH=/nowhere:" + dir}); found != path || ours != c.ours {
			t.Errorf("%s: found %q, ours: %t", what, found, ours)
		}
	}
	if found, ours := FindEntrypoint("no-"+name, []string{"PATH=/nowhere"}); found != "" || !ours {
		t.Errorf("without any: found %q, ours: %t", found, ours)
	}
}
