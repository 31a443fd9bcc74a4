// SPDX-License-Identifier: Apache-2.0

package tablespace

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Options describe the node and its data directory.
type Options struct {
	DataDir     string
	Node        cluster.NodeName
	Incarnation cluster.Incarnation
	// Lost explains why files at a path would be lost with the container, or returns "" if they are on a volume. Nil
	// means that every path is on a volume.
	Lost func(path string) string
}

// Keeper manages the tablespaces of one node. It is safe for concurrent use.
type Keeper struct {
	opt Options

	mu           sync.Mutex
	known        map[Link]bool // as of the last Inspect; nil before the first
	claimPending bool          // a standby waits until the primary has claimed a directory
}

// New returns the Manager of a node.
func New(o Options) *Keeper {
	if o.Lost == nil {
		o.Lost = func(string) string { return "" }
	}
	return &Keeper{opt: o}
}

// Link is an entry of pg_tblspc, which says where a tablespace is.
type Link struct {
	OID  uint32
	Path string
}

// Links lists the tablespaces of a data directory that lie outside it.
func Links(pgdata string) ([]Link, error) {
	dir := filepath.Join(pgdata, "pg_tblspc")
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list tablespaces: %w", err)
	}
	var out []Link
	for _, e := range entries {
		oid, err := strconv.ParseUint(e.Name(), 10, 32)
		if err != nil || e.Type()&fs.ModeSymlink == 0 {
			continue
		}
		path, err := os.Readlink(filepath.Join(dir, e.Name()))
		if errors.Is(err, fs.ErrNotExist) { // dropped meanwhile
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("list tablespaces: %w", err)
		}
		out = append(out, Link{OID: uint32(oid), Path: path})
	}
	return out, nil
}

func linkSet(links []Link) map[Link]bool {
	out := map[Link]bool{}
	for _, l := range links {
		out[l] = true
	}
	return out
}

// dataDirInfo identifies a data directory's files within a tablespace.
type dataDirInfo struct {
	system  cluster.SystemID
	version string // the version directory, PG_<major>_<catalog version>
}

func readDataDirInfo(pgdata string) (d dataDirInfo, err error) {
	c, err := wal.ReadControl(pgdata)
	if err != nil {
		return d, err
	}
	major, err := os.ReadFile(filepath.Join(pgdata, "PG_VERSION"))
	if err != nil {
		return d, fmt.Errorf("read version: %w", err)
	}
	return dataDirInfo{system: c.SystemID, version: fmt.Sprintf("PG_%s_%d", strings.TrimSpace(string(major)), c.CatalogVersion)}, nil
}

// Missing names a tablespace whose files are gone, because a volume is not mounted or because the directory was lost
// with the container. Empty: none. Tablespaces that the WAL is about to create do not count.
func (k *Keeper) Missing(created func() []wal.Tablespace) (string, error) {
	links, err := Links(k.opt.DataDir)
	if err != nil || len(links) == 0 {
		return "", err
	}
	d, err := readDataDirInfo(k.opt.DataDir)
	if err != nil {
		return "", err
	}
	for _, l := range links {
		_, err := os.Stat(filepath.Join(l.Path, d.version))
		if err == nil {
			continue
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return "", fmt.Errorf("look at tablespace %d: %w", l.OID, err)
		}
		if slices.ContainsFunc(created(), func(t wal.Tablespace) bool { return t.OID == l.OID }) {
			continue
		}
		return missingMessage(l, d), nil
	}
	return "", nil
}

func missingMessage(l Link, d dataDirInfo) string {
	return fmt.Sprintf("the files of tablespace %d are gone: there is no %s; mount the volume that holds them at %s", l.OID,
		filepath.Join(l.Path, d.version), l.Path)
}

// Fit creates the directories that WAL replay will need, or explains why one is unusable. Otherwise Postgres would exit
// at that record on every start or, on a standby, write into another node's files.
func (k *Keeper) Fit(created []wal.Tablespace, standby bool) error {
	links, err := Links(k.opt.DataDir)
	if err != nil {
		return err
	}
	k.mu.Lock()
	if k.known == nil { // what comes later is new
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
		if !filepath.IsAbs(l.Path) {
			continue
		}
		err := os.Chmod(l.Path, 0o700) // replay does the same, and Postgres ends if it fails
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
func (k *Keeper) checkVacant(l Link, d dataDirInfo, links []Link) error {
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
func (k *Keeper) createDir(l Link) error {
	if why := k.opt.Lost(l.Path); why != "" {
		return fmt.Errorf("tablespace %d needs the directory %s, which is not there, and that place %s: mount a volume at %s",
			l.OID, l.Path, why, l.Path)
	}
	if err := durable.Mkdir(l.Path, 0o700); err != nil {
		return fmt.Errorf("tablespace %d needs the directory %s, which is not there: make it, for the user that runs Postgres: %w",
			l.OID, l.Path, err)
	}
	return nil
}

// linkedAt is when Postgres created a link; zero when the link is gone.
func (k *Keeper) linkedAt(l Link) time.Time {
	info, err := os.Lstat(filepath.Join(k.opt.DataDir, "pg_tblspc", strconv.FormatUint(uint64(l.OID), 10)))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// clockSkew is how much the clock of a file server may be behind ours.
const clockSkew = 5 * time.Second

// checkNoStaleFiles rejects a directory with files older than since, or with any file if since is zero. Postgres would take
// them for its own, because every cluster assigns OIDs from the same start.
func checkNoStaleFiles(l Link, d dataDirInfo, since time.Time) error {
	dir := filepath.Join(l.Path, d.version)
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("look at tablespace %d: %w", l.OID, err)
	}
	for _, e := range entries {
		info, err := e.Info()
		if err == nil && (since.IsZero() || info.ModTime().Before(since.Add(-clockSkew))) {
			return fmt.Errorf("tablespace %d cannot be had in %s: there are files of another database in it: move %s away",
				l.OID, l.Path, dir)
		}
	}
	return nil
}

// cloneDirName matches the directories of CreateCloneDir: a base, the tablespace OID and a counter.
var cloneDirName = regexp.MustCompile(`^(.+)\.tablespace-\d+-\d+$`)

// Place creates an empty directory for a clone's copy of a tablespace: inside this node's location for the tablespace
// if that is on a volume, otherwise beside the data directory. Existing files are not touched. It never uses another
// node's directory, where a pg_rewind of that node would delete it.
func (k *Keeper) Place(oid uint32, source string) (string, error) {
	links, err := Links(k.opt.DataDir)
	if err != nil {
		return "", err
	}
	home := source
	for _, l := range links {
		if l.OID == oid {
			home = l.Path
		}
	}
	base := filepath.Join(home, "pgquorum")
	if m := cloneDirName.FindStringSubmatch(home); m != nil {
		base = m[1]
	}
	o, err := readOwner(filepath.Dir(base))
	if err != nil {
		return "", err
	}
	if k.opt.Lost(base) == "" && (o == owner{} || o.Node == k.opt.Node || o.Incarnation == k.opt.Incarnation) {
		if dir, err := mkdirUnique(base, oid); err == nil {
			return dir, nil
		}
	}
	return mkdirUnique(k.opt.DataDir, oid)
}

// MoveOut moves in-place tablespaces to directories beside the data directory. A restore creates them, and Postgres
// does not start a standby with them. The server must be stopped.
func (k *Keeper) MoveOut() error {
	dir := filepath.Join(k.opt.DataDir, "pg_tblspc")
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("list tablespaces: %w", err)
	}
	for _, e := range entries {
		oid, err := strconv.ParseUint(e.Name(), 10, 32)
		if err != nil || !e.IsDir() {
			continue
		}
		from := filepath.Join(dir, e.Name())
		to, err := mkdirUnique(k.opt.DataDir, uint32(oid))
		if err != nil {
			return err
		}
		if err = syscall.Rename(from, to); errors.Is(err, syscall.EXDEV) { // the data directory is a volume of its own
			if err = os.CopyFS(to, os.DirFS(from)); err == nil {
				err = os.RemoveAll(from)
			}
		}
		if err := errors.Join(err, os.Symlink(to, from), durable.SyncVolume(to), durable.SyncDir(dir)); err != nil {
			return fmt.Errorf("move tablespace %d to %s: %w", oid, to, err)
		}
	}
	return nil
}

// mkdirUnique creates a directory that did not exist before, even if another node does the same in a shared place.
func mkdirUnique(base string, oid uint32) (string, error) {
	for n := 1; ; n++ {
		dir := fmt.Sprintf("%s.tablespace-%d-%d", base, oid, n)
		err := os.Mkdir(dir, 0o700)
		if errors.Is(err, fs.ErrExist) {
			continue
		}
		if err != nil {
			return "", fmt.Errorf("make a directory for tablespace %d: %w", oid, err)
		}
		return dir, nil
	}
}

// Remove deletes the tablespaces of a replaced data directory that is about to be deleted: those from CreateCloneDir,
// and those that this node has claimed. Others stay.
func (k *Keeper) Remove(pgdata string) error {
	links, err := Links(pgdata)
	if err != nil || len(links) == 0 {
		return err
	}
	used, err := Links(k.opt.DataDir)
	if err != nil {
		return err
	}
	d, err := readDataDirInfo(pgdata)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, l := range links {
		if slices.ContainsFunc(used, func(u Link) bool { return u.Path == l.Path }) {
			continue
		}
		switch o, err := readOwner(l.Path); {
		case cloneDirName.MatchString(l.Path):
			err = os.RemoveAll(l.Path)
			if err != nil {
				return fmt.Errorf("remove tablespace %d of a replaced data directory: %w", l.OID, err)
			}
		case err != nil:
			return err
		case d.version != "" && o == k.owner(l, d):
			if err := errors.Join(os.RemoveAll(filepath.Join(l.Path, d.version)), durable.Remove(ownerFile(l.Path))); err != nil {
				return fmt.Errorf("remove tablespace %d of a replaced data directory: %w", l.OID, err)
			}
		}
	}
	return nil
}

// RemoveCopies deletes the directories that CreateCloneDir made for a data directory that is only a copy.
func RemoveCopies(pgdata string) error {
	links, err := Links(pgdata)
	for _, l := range links {
		if cloneDirName.MatchString(l.Path) {
			err = errors.Join(err, os.RemoveAll(l.Path))
		}
	}
	return err
}
