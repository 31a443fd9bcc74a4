// SPDX-License-Identifier: Apache-2.0

package kit

import (
	"os"
	"path/filepath"
	"strings"
)

// Debian has ICU's collations in libicudata. On Alpine that library is empty, and they are in a file such as
// /usr/share/icu/74.2/icudt74l.dat, which an image with a newer ICU lacks. So a kit, the copy of an image's Postgres
// that a newer image runs, includes that file. The "fallback" directory has links to the files of the kit that the
// running image lacks.

// icuDataOf returns that file, if the library is such a libicudata.
func icuDataOf(library string) []string {
	version, isICU := strings.CutPrefix(filepath.Base(library), "libicudata.so.")
	if !isICU {
		return nil
	}
	dir, err := filepath.EvalSymlinks(filepath.Dir(library)) // /lib may lead to /usr/lib
	if err != nil {
		return nil
	}
	found, _ := filepath.Glob(filepath.Join(dir, "../share/icu/*/icudt"+version+"?.dat"))
	return found
}

// icuEnv returns the variable that leads ICU to the fallback directory, if the image lacks the data among these files.
// The variable replaces ICU's own directory, and pg_upgrade passes it to the servers of both versions. So the image's
// directories come first.
func icuEnv(files []string, fallback string) []string {
	for _, path := range files {
		if filepath.Ext(path) != ".dat" {
			continue
		}
		_, err := os.Stat(path)
		if err == nil {
			continue
		}
		dirs, _ := filepath.Glob(filepath.Join(path, "../../[0-9]*"))
		return []string{"ICU_DATA=" + strings.Join(append(dirs, fallback), ":")}
	}
	return nil
}
