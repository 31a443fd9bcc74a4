// SPDX-License-Identifier: Apache-2.0

package datamount

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// The side that the user decides against is never deleted. A running node cannot move its own directories, so it only orders
// that, by creating a directory, and exits. Its next start moves everything in there, and gives the directory its final name last.
// An interrupted move thus goes on at the start after that, and no node ever runs on a part of its files.

// Directories in origin.NodeDir. The dot keeps the search for data out of them.
const (
	asidePrefix = "aside."
	orderDir    = asidePrefix + "unfinished"
	singleDir   = "single-server" // in orderDir, if the data of a single server is to move too
)

// AsidePattern tells users where on a volume the data is kept.
const AsidePattern = origin.NodeDir + "/" + asidePrefix + "*"

// Volume is a node's volume in a swapped project.
type Volume struct{ DataDir, StateDir string }

func (v Volume) nodeDir() string { return filepath.Dir(v.DataDir) }

// HasSingle reports whether a single server's database lies where the member's has come from, as after an archive from before
// the swap was unpacked over the mount.
func (v Volume) HasSingle() bool {
	from, err := origin.Load(v.StateDir)
	if err != nil || from.Dir == "" || from.Dir == v.DataDir {
		return false
	}
	_, err = os.Stat(filepath.Join(from.Dir, "global", "pg_control"))
	return err == nil
}

// OrderAside makes the node's next start set its data and its state aside, and with single also a single server's data.
func (v Volume) OrderAside(single bool) error {
	if filepath.Base(v.nodeDir()) != origin.NodeDir || filepath.Dir(v.StateDir) != v.nodeDir() {
		return fmt.Errorf("set the data aside: %s and %s are not both in a directory %s: stop this node, and move them aside yourself",
			v.DataDir, v.StateDir, origin.NodeDir)
	}
	order := filepath.Join(v.nodeDir(), orderDir)
	err := durable.Mkdir(order, 0o700)
	if err == nil && single {
		err = durable.Mkdir(filepath.Join(order, singleDir), 0o700)
	}
	if err != nil {
		return fmt.Errorf("set the data aside: %w", err)
	}
	return nil
}

// CompleteAside carries out the order of OrderAside. It returns where the data is now, or "" if there was no order.
func (v Volume) CompleteAside(now time.Time) (string, error) {
	return v.completeAside(now, durable.Rename)
}

func (v Volume) completeAside(now time.Time, rename func(from, to string) error) (string, error) {
	order := filepath.Join(v.nodeDir(), orderDir)
	if !isDir(order) {
		return "", nil
	}
	from, err := origin.Load(v.StateDir) // empty once the state has moved, which comes later
	if single := filepath.Join(order, singleDir); err == nil && from.Dir != "" && isDir(single) {
		// Up to Postgres 17, that directory is the mount itself.
		err = moveEntries(from.Dir, single, rename, func(name string) bool { return name == origin.NodeDir || name == "lost+found" })
	}
	if err == nil {
		err = moveEntries(v.nodeDir(), order, rename, func(name string) bool { return strings.HasPrefix(name, asidePrefix) })
	}
	final := filepath.Join(v.nodeDir(), asidePrefix+now.UTC().Format("20060102T150405.000Z"))
	if err == nil {
		err = rename(order, final)
	}
	if err != nil {
		return "", fmt.Errorf("set the data aside in %s: %w", order, err)
	}
	return final, nil
}

func moveEntries(from, to string, rename func(from, to string) error, stays func(name string) bool) error {
	entries, err := os.ReadDir(from)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, e := range entries {
		if stays(e.Name()) {
			continue
		}
		if err := rename(filepath.Join(from, e.Name()), filepath.Join(to, e.Name())); err != nil {
			return err
		}
	}
	return nil
}

func isDir(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}
