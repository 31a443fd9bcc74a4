// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/manual"
)

// TestWayBackDropsSlots: the rollback names every kind of slot that a node makes. One that is left fills the disk.
func TestWayBackDropsSlots(t *testing.T) {
	m := regexp.MustCompile(`pg_drop_replication_slot.* slot_name ~ '(.*)';`).FindStringSubmatch(manual.Block(t, "rollback-clean"))
	if m == nil {
		t.Fatal("the page drops no slots")
	}
	for _, name := range []string{cluster.SlotName(7), cluster.ArchiveSlot, "pgq_mine", "pgquorum_archive2"} {
		if got := regexp.MustCompile(m[1]).MatchString(name); got != cluster.IsSlotName(name) {
			t.Errorf("the page drops %s: %t", name, got)
		}
	}
}

// TestBackupsInCompose: what docs/guides/backup.md has its reader write into .env or before a command reaches the
// nodes of every compose file.
func TestBackupsInCompose(t *testing.T) {
	page, err := os.ReadFile("docs/guides/backup.md")
	if err != nil {
		t.Fatal(err)
	}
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
		for _, name := range regexp.MustCompile(`\b(?:PGQUORUM_(?:BACKUP|RESTORE)|AWS)(?:_[A-Z]+)*\b`).FindAllString(string(page), -1) {
			if !strings.Contains(string(text), " "+name+": ${"+name+":-}\n") {
				t.Errorf("%s does not give %s to its nodes", file, name)
			}
		}
	}
}
