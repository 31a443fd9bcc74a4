// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// A major upgrade runs pg_upgrade --link, which builds a second data directory from hard links to the relation files.
// This file has what the old directory needs around that. Hard links cannot cross mounts, some extensions keep data
// where pg_upgrade does not look, and postgresql.auto.conf is renamed for the duration, so that its settings do not
// reach the temporary servers.

// LinkExtensionData links the extensions' own directories into an upgraded data directory. pg_upgrade ignores them.
func (d *Dir) LinkExtensionData(upgraded string) error {
	m, err := d.mover()
	if err != nil {
		return err
	}
	names, err := m.movable(func(name string) bool { return slices.Contains(extensionEntries, name) })
	for _, name := range names {
		err = errors.Join(err, os.RemoveAll(filepath.Join(upgraded, name)), m.hardLinkTree(name, upgraded, 1<<62))
	}
	return errors.Join(err, m.sync())
}

// CheckUpgrade returns an error if a mount would break pg_upgrade, which would otherwise fail only after the point of
// no return.
func (d *Dir) CheckUpgrade() error {
	m, err := d.mover()
	for _, name := range m.mounts {
		top, _, _ := strings.Cut(name, "/")
		getsLinked := top == "base" || top == globalDir || slices.Contains(extensionEntries, top)
		switch {
		case name == autoFile:
			return fmt.Errorf("%s is mounted, and has to be moved aside during the upgrade: move its settings to the command line, and remove the mount", d.file(name))
		case holdsData(name) && name != "base/pgsql_tmp" && getsLinked:
			return fmt.Errorf("%s is mounted, so its files cannot be linked: copy them into the data directory in its place, or dump and restore the data", d.file(name))
		}
	}
	return err
}

// unhideAutoFile restores postgresql.auto.conf after an interrupted upgrade.
func (d *Dir) unhideAutoFile() error {
	if !fsinfo.HasEntry(d.file(hiddenAutoFile)) || fsinfo.HasEntry(d.file(autoFile)) {
		return nil
	}
	return durable.Rename(d.file(hiddenAutoFile), d.file(autoFile))
}
