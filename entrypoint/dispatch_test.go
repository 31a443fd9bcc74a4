// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestStartsServer: with PGQUORUM_PEERS such a command would be a second primary.
func TestStartsServer(t *testing.T) {
	for line, want := range map[string]bool{
		"/usr/lib/postgresql/18/bin/postgres|-c|a=b": true, "docker-entrypoint.sh|postgres": true, "sh|-c|cp a b && exec docker-entrypoint.sh postgres": true,
		"bash|-c|exec gosu postgres postgres": true, "sh|-c|exec postgres -c a=b": true, "sh|-c|postgres -c a=b": true,
		"su|postgres|-c|sh -c 'exec postgres;'": true, "sh|-c|su-exec postgres postgres": true, "sh|-c|x && postgres -c a=b": true, "/usr/local/bin/docker-entrypoint.sh": true,
		"gosu|postgres|postgres": true, "sh|-c|su-exec postgres psql": false, "sh|-c|exec /opt/postgres/bin/psql": false,
		"postgres|--version": false, "bash": false, "psql|-U|postgres": false, "sh|-c|exec psql postgres": false, "sh|-c|exec gosu postgres psql": false,
	} {
		if got := startsServer(strings.Split(line, "|"), nil); got != want {
			t.Errorf("%s: %t", line, got)
		}
	}
}

// TestScriptStartsServer: the script may be on PATH, or be called by another.
func TestScriptStartsServer(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"inner": "exec gosu postgres postgres", "outer.sh": "set -e\nexec inner \"$@\"", "by-path": "cp a b\n" + dir + "/outer.sh",
		"dump": "# unlike outer.sh\nexec pg_dump", "loop.sh": "loop.sh",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+text+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for line, want := range map[string]bool{
		"inner": true, "outer.sh": true, "by-path": true, "sh|-c|sleep 1; outer.sh": true, "dump": false, "loop.sh": false, "psql|-d|inner": false,
	} {
		if got := startsServer(strings.Split(line, "|"), []string{"PATH=" + dir}); got != want {
			t.Errorf("%s: %t", line, got)
		}
	}
}

func TestDispatch(t *testing.T) {
	const peers = "PGQUORUM_PEERS=a,b,c"
	for _, c := range []struct {
		args, env string
		want      runMode
	}{
		{"", "", modeSingle},
		{"", peers, modeCluster},
		{"", "PGQUORUM_PEERS=", modeSingle},
		{"", "PGQUORUM_PEERS_FILE=/x", modeCluster},
		{"postgres", peers, modeCluster},
		{"-c work_mem=7MB", "", modeSingle},
		{"-C port", "", modeSingle},
		{"bash", peers, modePassthrough},
		{"psql --version", peers, modePassthrough},
		{"/usr/lib/postgresql/17/bin/postgres", peers, modePassthrough},
		{"--version", peers, modePassthrough},
		{"postgres -c a=b --version", peers, modePassthrough},
		{"postgres -?", "", modePassthrough},
		{"postgres --describe-config", "", modePassthrough},
		{"postgres --single", "", modeSingle},
	} {
		got, args := dispatch(strings.Fields(c.args), []string{c.env})
		if got != c.want {
			t.Errorf("%q %q: got %d", c.args, c.env, got)
		}
		if len(args) == 0 {
			t.Errorf("%q: no arguments left", c.args)
		}
	}
}
