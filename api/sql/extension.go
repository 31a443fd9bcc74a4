// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"bytes"
	_ "embed" // the script
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// CREATE EXTENSION pgquorum gives a database the functions of this package. The extension is one SQL script, without a
// library of its own. It is embedded in the program, so that a Dockerfile can add it to any Postgres image.

// version is the extension's version. Increase it with the first change to the script after a release, so that ALTER
// EXTENSION pgquorum UPDATE applies it.
const version = 5

//go:embed extension/pgquorum.sql
var script []byte

// files returns the extension's files by name. One script both installs it and updates from any version. It is
// installed under the older versions' names too, for databases that have one of them.
func files() map[string][]byte {
	all := map[string][]byte{"pgquorum.control": fmt.Appendf(nil, "comment = 'pgquorum in SQL: cluster status, commands and the key-value store'\n"+
		"default_version = '%d'\nschema = pg_catalog\nrelocatable = false\n", version)}
	for old := 1; old < version; old++ {
		all[fmt.Sprintf("pgquorum--%d.sql", old)] = script
		for next := old + 1; next <= version; next++ {
			all[fmt.Sprintf("pgquorum--%d--%d.sql", old, next)] = script
		}
	}
	all[fmt.Sprintf("pgquorum--%d.sql", version)] = script
	return all
}

// Install writes the extension into every extension directory, which it finds by plpgsql.control. Distributions put
// them below share, one for each major version; source builds put them next to bin.
func Install(bin, share string) error {
	var dirs []string
	for _, pattern := range []string{bin + "/../share/extension", bin + "/../share/postgresql/extension", share + "/pgsql/extension", share + "/postgresql*/extension", share + "/postgresql/*/extension"} {
		found, err := filepath.Glob(pattern + "/plpgsql.control")
		if err != nil {
			return err
		}
		for _, path := range found {
			dirs = append(dirs, filepath.Dir(path))
		}
	}
	if len(dirs) == 0 {
		return errors.New("there is no plpgsql.control in this image")
	}
	var err error
	for name, text := range files() {
		for _, dir := range slices.Compact(dirs) {
			err = errors.Join(err, replaceFile(filepath.Join(dir, name), text))
		}
	}
	return err
}

// hasText reports whether path is a regular file with this content.
func hasText(path string, text []byte) bool {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Size() != int64(len(text)) {
		return false
	}
	found := make([]byte, len(text))
	_, err = io.ReadFull(f, found)
	return err == nil && bytes.Equal(found, text)
}

// replaceFile follows no symbolic link: this may run as root, and some images let the postgres user write the directory.
func replaceFile(path string, text []byte) error {
	if hasText(path, text) { // at each start but a container's first
		return nil
	}
	err := os.Remove(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	return errors.Join(err, f.Close())
}
