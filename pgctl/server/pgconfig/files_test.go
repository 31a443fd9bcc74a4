// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/internal/durable"
)

func TestEditDuringRegeneration(t *testing.T) {
	for edits, want := range map[int]string{0: "rules", 1: "rules+", 100: "rules++"} {
		path := filepath.Join(t.TempDir(), "pg_hba.conf")
		if err := durable.Replace(path, []byte("rules")); err != nil {
			t.Fatal(err)
		}
		_, err := regenerate(path, func() []byte {
			takenUp, err := os.ReadFile(path)
			if edits--; err == nil && edits >= 0 {
				err = durable.Replace(path, []byte(string(takenUp)+"+"))
			}
			if err != nil {
				t.Fatal(err)
			}
			return takenUp
		}, durable.Replace)
		if got, _ := os.ReadFile(path); err != nil || string(got) != want {
			t.Errorf("%q, %v; want %q", got, err, want)
		}
	}
}
