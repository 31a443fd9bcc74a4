// SPDX-License-Identifier: Apache-2.0

package tablespace

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// When Postgres replays CREATE TABLESPACE, it uses the primary's path and checks little. So before each start, the
// tablespaces that the WAL is going to create are checked here (PROTOCOL 8.7.a, 8.7.c). Their directories must exist on
// a volume, and on a standby must have neither another database's files nor the owner file with which another node
// marks a directory as its own (owner.go).

// PrepareReplay creates the directories that WAL replay will need, or explains why one is unusable. Otherwise Postgres
// would exit at that record on every start or, on a standby, write into another node's files.
func (k *Manager) PrepareReplay(created []wal.Tablespace, standby bool) error {
	links, err := Links(k.opt.DataDir)
	if err != nil {
		return err
	}
	k.mu.Lock()
	if k.known == nil { // links that appear later are new
		k.known = linkSet(links)
	}
	k.mu.Unlock()
	if len(links)+len(created) == 0 {
		return nil
	}
	d, err := readDataDirInfo(k.opt.DataDir)
	if err != nil {
		return err
	}
	for _, l := range links {
		if cloneDirName.MatchString(l.Path) { // nobody else can have it
			continue
		}
		if o, err := readOwner(l.Path); err != nil {
			return err
		} else if standby && k.ownedByPeer(o, d) {
			return sharedDirError(l, o)
		}
	}
	for _, t := range created {
		l := Link{OID: t.OID, Path: t.Path}
		if !filepath.IsAbs(l.Path) { // an in-place tablespace, inside the data directory
			continue
		}
		err := os.Chmod(l.Path, 0o700) // replay does the same, and Postgres exits if it fails
		if errors.Is(err, fs.ErrNotExist) {
			err = k.createDir(l)
		} else if err != nil {
			err = fmt.Errorf("tablespace %d needs the directory %s: give it to the user that runs Postgres: %w", l.OID, l.Path, err)
		}
		if err != nil {
			return err
		}
		if err := k.checkVacant(l, d, links); standby && err != nil {
			return err
		}
	}
	return nil
}

// checkVacant refuses a directory with files that this data directory has not put there.
func (k *Manager) checkVacant(l Link, d dataDirInfo, links []Link) error {
	o, err := readOwner(l.Path)
	switch {
	case err != nil:
		return err
	case k.ownedByPeer(o, d):
		return sharedDirError(l, o)
	case k.ownedByUs(o, l.Path, d, links):
		return nil
	}
	since := time.Time{} // this data directory does not use it yet, so any file there belongs to somebody else
	if slices.Contains(links, l) {
		since = k.linkedAt(l)
	}
	return checkNoStaleFiles(l, d, since)
}

// createDir creates a missing directory, but only on a volume: otherwise part of the database would be lost with the
// container.
func (k *Manager) createDir(l Link) error {
	if why := k.opt.Lost(l.Path); why != "" {
		return fmt.Errorf("tablespace %d needs the directory %s, which does not exist, and that location %s: mount a volume at %s",
			l.OID, l.Path, why, l.Path)
	}
	if err := durable.Mkdir(l.Path, 0o700); err != nil {
		return fmt.Errorf("tablespace %d needs the directory %s, which does not exist: create it, for the user that runs Postgres: %w",
			l.OID, l.Path, err)
	}
	return nil
}

// linkedAt is when Postgres created a link; zero when the link is gone.
func (k *Manager) linkedAt(l Link) time.Time {
	info, err := os.Lstat(filepath.Join(k.opt.DataDir, "pg_tblspc", strconv.FormatUint(uint64(l.OID), 10)))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// clockSkew is how much the clock of a file server may be behind ours.
const clockSkew = 5 * time.Second

// checkNoStaleFiles rejects a directory with files older than since, or with any file if since is zero. Postgres would
// take them for its own, because every cluster assigns OIDs from the same start.
func checkNoStaleFiles(l Link, d dataDirInfo, since time.Time) error {
	dir := filepath.Join(l.Path, d.version)
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("inspect tablespace %d: %w", l.OID, err)
	}
	for _, e := range entries {
		info, err := e.Info()
		if err == nil && (since.IsZero() || info.ModTime().Before(since.Add(-clockSkew))) {
			return fmt.Errorf("tablespace %d cannot use %s: there are files of another database in it: move %s away",
				l.OID, l.Path, dir)
		}
	}
	return nil
}
