// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestRollbackCopyLosesFile: an interrupted rm may leave the control file and the WAL.
func TestRollbackCopyLosesFile(t *testing.T) {
	const ofNewVersion = "pg_tblspc/88/PG_18_1/5/99"
	for _, name := range []string{"base/5/99", "global/99", "pg_xact/0099", "pg_tblspc/88/PG_17_1/5/99", ofNewVersion} {
		v := newVolume(t, database("old").with(files{name: "rows"}))
		database("new").write(t, v.opt.Path+".upgrade")
		v.must(v.Replace(v.opt.Path+".upgrade", &cluster.Upgraded{Major: 17}))
		kept, err := v.Alternate()
		v.must(err)
		v.must(kept.CheckFiles())
		v.must(os.Remove(filepath.Join(kept.Path, name)))
		if err := kept.CheckFiles(); (err == nil) != (name == ofNewVersion) {
			t.Errorf("without %s: %v", name, err)
		}
	}
}
