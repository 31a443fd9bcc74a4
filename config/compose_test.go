// SPDX-License-Identifier: Apache-2.0

package config

import "testing"

func TestRestoreFromCompose(t *testing.T) {
	for _, c := range []struct{ inFile, inShell, want string }{{"", " Latest\r", "latest"}, {"partial", "", "partial"}, {"partial", "latest", "latest"}} {
		cfg, _ := mustParse(t, envWith("COMPOSE_PGQUORUM_RESTORE_FROM=file:///copy", "PGQUORUM_RESTORE="+c.inFile, "COMPOSE_PGQUORUM_RESTORE="+c.inShell))
		if cfg.Restore != c.want || cfg.RestoreFrom != "file:///copy" {
			t.Errorf("%+v: restores %q from %q", c, cfg.Restore, cfg.RestoreFrom)
		}
	}
	_, _, err := Parse(envWith("COMPOSE_PGQUORUM_RESTORE=latest"), nil, "pg1", noFiles)
	if err == nil {
		t.Error("a restore without backups is ignored")
	}
}
