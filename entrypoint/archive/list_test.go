// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"strings"
	"testing"
)

// TestList: backups can be listed with PGQUORUM_RESTORE_FROM alone.
func TestList(t *testing.T) {
	dir := t.TempDir()
	for env, want := range map[string]string{
		"PGQUORUM_BACKUP=file://" + dir:       "There are no backups in file://" + dir,
		"PGQUORUM_RESTORE_FROM=file://" + dir: "There are no backups in file://" + dir,
		"PGQUORUM_RESTORE=latest":             "PGQUORUM_BACKUP: is not set",
	} {
		var out strings.Builder
		if err := ListBackups(t.Context(), []string{env}, &out); err != nil {
			out.WriteString(err.Error())
		}
		if !strings.Contains(out.String(), want) {
			t.Errorf("%s: %s", env, &out)
		}
	}
}
