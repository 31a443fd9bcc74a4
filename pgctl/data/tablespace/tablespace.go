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
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A tablespace lies outside the data directory, where a container may have no volume, or one that other nodes mount
// too. Postgres checks neither. The Manager does, by having each node "claim" its directories with a file that names it
// (owner.go). This file has what its parts share, and the check for files that have vanished (PROTOCOL 8.7.e).

// Options describe the node and its data directory.
type Options struct {
	DataDir     string
	Node        cluster.NodeName
	Incarnation cluster.Incarnation // the random id of the node's volume
	// Lost explains why files at a path would be lost with the container, or returns "" if they are on a volume. Nil
	// means that every path is on a volume.
	Lost func(path string) string

	Pulse *poll.Pulse // paces Watch; may be nil
}

// Manager manages the tablespaces of one node. It is safe for concurrent use.
type Manager struct {
	opt Options

	mu           sync.Mutex
	known        map[Link]bool // as of the last Inspect; nil before the first
	claimPending bool          // a standby waits until the primary has claimed a directory
}

// New returns the Manager of a node.
func New(o Options) *Manager {
	if o.Lost == nil {
		o.Lost = func(string) string { return "" }
	}
	return &Manager{opt: o}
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
func (k *Manager) Missing(created func() []wal.Tablespace) (string, error) {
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
			return "", fmt.Errorf("inspect tablespace %d: %w", l.OID, err)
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
