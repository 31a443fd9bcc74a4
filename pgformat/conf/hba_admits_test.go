// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"os"
	"path/filepath"
	"testing"
)

func TestAdmitsClients(t *testing.T) {
	const everybody = "host all all all scram-sha-256\n"
	dir := t.TempDir()
	file := filepath.Join(dir, "pg_hba.conf")
	if err := os.WriteFile(filepath.Join(dir, "more.conf"), []byte(everybody), 0o600); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]bool{
		"":                                      false,
		"# " + everybody:                        false,
		"local all all trust\n":                 false,
		"host replication all all md5\n":        false,
		"host all all all reject\n" + everybody: false,
		"host all all 10.0.0.0/8 reject\nhost all all 10.1.0.0/16 md5\n":        false,
		"host all all 0.0.0.0/0 reject\nhost all all ::/0 reject\n" + everybody: false,
		"hostssl all all all reject\nhostssl all all all md5\n":                 false,

		everybody:                                                        true,
		everybody + "host all all all reject\n":                          true,
		"include more.conf\n":                                            true,
		"host all all 127.0.0.1/32 trust\n":                              true,
		"hostnossl all all all reject\n" + everybody:                     true,
		"host all intern all reject\n" + everybody:                       true,
		"host shop all all reject\n" + everybody:                         true,
		"host all all 0.0.0.0/0 reject\n" + everybody:                    true,
		"host all all 10.1.0.0/16 reject\nhost all all 10.0.0.0/8 md5\n": true,
	} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := AdmitsClients(ReadHBA(Disk{}, file)); got != want {
			t.Errorf("%q: %t", text, got)
		}
	}
}
