// SPDX-License-Identifier: Apache-2.0

package crash

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/loop"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestProofSurvivesOtherSyncs: Postgres may fsync between the marker's creation and the cut. That saves its name.
func TestProofSurvivesOtherSyncs(t *testing.T) {
	if err := loop.Available(); err != nil {
		needs.Missing(t, "%v", err)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	v, err := Make(t.Context(), filepath.Join(t.TempDir(), "disk"), 16)
	must(err)
	t.Cleanup(func() { must(v.Remove(context.Background())) })
	marker := filepath.Join(v.path, unsynced)
	must(os.WriteFile(marker, []byte(unsynced), 0o600))
	other, err := os.Create(filepath.Join(v.Dir(), "other"))
	must(err)
	must(other.Sync())
	must(other.Close())
	if v.verifyPowerCut() == nil {
		t.Error("a power cut that did not happen counts as proven")
	}
	_, err = PowerCut(v)
	must(err)
	must(v.Mount(t.Context()))
	if _, err := os.Stat(marker); err != nil {
		t.Errorf("the marker's name is lost, so the test shows nothing: %v", err)
	}
}
