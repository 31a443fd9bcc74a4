// SPDX-License-Identifier: Apache-2.0

package tablespace

import (
	"os"
	"path/filepath"
	"testing"
)

// TestRemoveOneVersion deletes upgraded data that shares its locations with the data in use.
func TestRemoveOneVersion(t *testing.T) {
	for _, name := range []string{"space", "pgquorum.tablespace-16384-1"} {
		l := newLab(t)
		k, upgraded, location := l.node("pg1", 1, nil), l.node("upgraded", 1, nil), l.path(name)
		l.replay(k, 16384, location)
		l.replay(upgraded, 16384, location)
		l.inspect(k)
		l.write(filepath.Join(location, "PG_19_1/5/16385"), "rows")
		for _, major := range []string{"", "18", "19"} {
			l.wantMessage(text(k.CheckUpgrade(19)), "already has files of Postgres 19")
			l.write(l.path("upgraded/PG_VERSION"), major)
			l.must(k.Remove(l.path("upgraded")))
		}
		l.must(os.Mkdir(filepath.Join(location, "PG_19_1"), 0o700))
		l.must(k.CheckUpgrade(19))
		l.wantMessage(l.inspect(k).Defect, "")
	}
}
