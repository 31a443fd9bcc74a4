// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAdmitsOnSocket(t *testing.T) {
	const both = "local all all trust\nlocal replication all trust\n"
	for rules, want := range map[string]bool{
		both:                                     true,
		"local all other reject\n" + both:        true,
		"host all all all reject\n" + both:       true,
		both + "local all all reject\n":          true,
		"local all,replication postgres peer\n":  true,
		"local all all trust\n":                  false,
		"local shop postgres md5\n" + both:       false,
		"local all +admins reject\n" + both:      false,
		"local all,replication all peer map=m\n": false,
		"":                                       false,
	} {
		path := filepath.Join(t.TempDir(), "pg_hba.conf")
		if err := os.WriteFile(path, []byte(rules), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := AdmitsOnSocket(Disk{}, path, "postgres", "postgres"); got != want {
			t.Errorf("%v for\n%s", got, rules)
		}
	}
}

// TestWALToKeep: it stays ahead of the backups for as long as the disk allows (PROTOCOL 27.3).
func TestWALToKeep(t *testing.T) {
	const mb, most = 1 << 20, 4096 << 20
	for behind := uint64(0); behind < 2*most; behind += 37 * mb {
		if keep := WALToKeep(behind, most, 0); keep < min(behind+256*mb, most) || keep > most {
			t.Fatalf("%d MB are kept with the backups %d MB behind", keep/mb, behind/mb)
		}
	}
}

func TestInPlaceKeepsUserSettings(t *testing.T) {
	user := map[string]string{"wal_keep_size": "2GB", "fsync": "off", "wal_level": "minimal"}
	if text := ManagedInPlace(ManagedParams{User: user}, 1<<30); text != header {
		t.Errorf("generated:\n%s", text)
	}
	if text := ManagedInPlace(ManagedParams{User: user}, 3<<30); !strings.Contains(text, Line("wal_keep_size", "3072MB")) {
		t.Errorf("the backups do not get their WAL:\n%s", text)
	}
	if got := CorrectionsInPlace(user, "/run", BackupNeeds{}); len(got) != 0 {
		t.Errorf("without backups: %v", got)
	}
	if got := CorrectionsInPlace(user, "/run", BackupNeeds{On: true}); len(got) != 1 || got[0].Name != "wal_level" {
		t.Errorf("with backups: %v", got)
	}
}

// TestInPlaceRecovery: a setting that needs a restart cannot leave the file at the promotion without an error at each
// reload. So it is there only if the user's value would be in force otherwise.
func TestInPlaceRecovery(t *testing.T) {
	text := ManagedInPlace(ManagedParams{Recovery: true}, 0)
	if strings.Contains(text, "recovery_target") || strings.Contains(text, "hot_standby") || !strings.Contains(text, "primary_conninfo") {
		t.Errorf("without settings of the user:\n%s", text)
	}
	user := map[string]string{"hot_standby": "off", "recovery_target_name": "yesterday", "recovery_target_timeline": "1"}
	text = ManagedInPlace(ManagedParams{Recovery: true, User: user}, 0)
	for name, value := range map[string]string{"hot_standby": "on", "recovery_target_name": "", "recovery_target_timeline": "latest"} {
		if !strings.Contains(text, Line(name, value)) {
			t.Errorf("the user's %s stays in force:\n%s", name, text)
		}
	}
}
