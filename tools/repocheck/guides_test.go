// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestBackupsInCompose: what the guides to backups and to the other layouts have their reader write into .env or before
// a command reaches the nodes of every compose file.
func TestBackupsInCompose(t *testing.T) {
	pages := string(read(t, "docs/guides/backup.md")) + string(read(t, "docs/guides/layouts.md"))
	files, err := filepath.Glob("compose/*.yml")
	if err != nil || len(files) == 0 {
		t.Fatal("no compose files: ", err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(text), "PGQUORUM_SECRET_FILE:") {
			continue // it has no nodes of its own
		}
		for _, name := range regexp.MustCompile(`\b(?:PGQUORUM_(?:BACKUP|RESTORE)|AWS)(?:_[A-Z]+)*\b`).FindAllString(pages, -1) {
			if !strings.Contains(string(text), " "+name+": ${"+name+":-") {
				t.Errorf("%s does not give %s to its nodes", file, name)
			}
		}
	}
}
