// SPDX-License-Identifier: Apache-2.0

package major

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/progress"
	"github.com/pgquorum/pgquorum/pgctl/data/tablespace"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/slotupgrade"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// pg_upgrade runs on the primary only, but commits need a second node with the upgraded data, and a clone could take
// hours. A standby that has replayed the same shutdown checkpoint already has the users' relation files, which
// pg_upgrade --link only links. So the primary sends just the files that pg_upgrade has written, and the standby links
// its own in the place of the others (PROTOCOL 20.5).

// checkpointFile is the first entry of the tar stream. It holds the LSN of the old directory's last checkpoint.
const checkpointFile = "pgquorum.checkpoint"

// sizeRecord in the header of checkpointFile is the size of the entries that follow. Release 0.1.0 neither sends nor
// reads it.
const sizeRecord = "PGQUORUM.size"

// Pack writes an upgraded data directory as a tar stream, for a node that has the same old data. Files hard-linked to
// the old directory are sent by name only: pg_upgrade keeps the content and paths of relation files. checkpoint is the
// old directory's shutdown checkpoint.
func Pack(w io.Writer, old, dir, checkpoint string) error {
	const block = 512 // of a tar stream
	var size int64
	err := walkEntries(old, dir, func(h *tar.Header, _ string) error {
		size += block + (h.Size+block-1)/block*block
		return nil
	})
	t := tar.NewWriter(w)
	if err == nil {
		err = t.WriteHeader(&tar.Header{Name: checkpointFile, Mode: 0o600, Size: int64(len(checkpoint)),
			PAXRecords: map[string]string{sizeRecord: strconv.FormatInt(size, 10)}})
	}
	if err == nil {
		_, err = io.WriteString(t, checkpoint)
	}
	if err == nil {
		err = walkEntries(old, dir, func(h *tar.Header, path string) error { return packEntry(t, h, path) })
	}
	if err == nil {
		err = t.Close()
	}
	if err != nil {
		return fmt.Errorf("pack the upgraded data: %w", err)
	}
	return nil
}

// walkEntries visits all that is below dir, and then in its tablespaces, with its tar header. It leaves out the logical slots that
// no standby synchronizes: there they would only retain WAL.
func walkEntries(old, dir string, visit func(h *tar.Header, path string) error) error {
	slots, errSlots := slotupgrade.Read(dir)
	links, err := tablespace.Links(dir)
	if err = cmp.Or(err, errSlots); err != nil {
		return err
	}
	err = walkTree(old, dir, ".", ".", func(h *tar.Header, path string) error {
		if slices.ContainsFunc(slots, func(s slotupgrade.Slot) bool { return !s.Failover && h.Name == "pg_replslot/"+s.Name }) {
			return fs.SkipDir
		}
		return visit(h, path)
	})
	for _, l := range links {
		was, errOld := tablespace.VersionDir(old, l)
		top, errNew := tablespace.VersionDir(dir, l)
		if err = cmp.Or(err, errOld, errNew); err == nil {
			err = walkTree(old, dir, was, top, visit)
		}
	}
	return err
}

// walkTree visits the directory top of dir, which was oldTop in old.
func walkTree(old, dir, oldTop, top string, visit func(h *tar.Header, path string) error) error {
	root := filepath.Join(dir, top)
	return filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || path == dir {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		h, err := tar.FileInfoHeader(info, "")
		if err != nil {
			return err
		}
		if h.Name, err = filepath.Rel(dir, path); err != nil {
			return err
		}
		oldName := filepath.Join(oldTop, strings.TrimPrefix(path, root))
		if was, err := os.Lstat(filepath.Join(old, oldName)); err == nil && info.Mode().IsRegular() && os.SameFile(was, info) {
			h.Typeflag, h.Linkname, h.Size = tar.TypeLink, oldName, 0
		}
		return visit(h, path)
	})
}

func packEntry(t *tar.Writer, h *tar.Header, path string) error {
	if err := t.WriteHeader(h); err != nil || h.Typeflag != tar.TypeReg {
		return err
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	_, err = io.Copy(t, f)
	return errors.Join(err, f.Close())
}

// Unpack rebuilds another node's upgraded data directory from its stream and this node's old directory. That must be
// stopped, with a restartpoint at the same shutdown checkpoint. count gets the bytes received, and their total or zero.
func Unpack(r io.Reader, old, dir string, count func(done, total int64)) error {
	if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	counted := &progress.Reader{From: r, Tell: func(int64) {}}
	t := tar.NewReader(counted)
	h, err := t.Next()
	var checkpoint []byte
	if err == nil && h.Name == checkpointFile {
		checkpoint, err = io.ReadAll(t)
	}
	if err != nil {
		return fmt.Errorf("receive the upgraded data: %w", err)
	}
	c, err := wal.ReadControl(old)
	if err != nil {
		return err
	}
	if got := c.Checkpoint.String(); got != string(checkpoint) || c.State != wal.StateShutDownInRecovery {
		return fmt.Errorf("the local data ends at checkpoint %s (%s), but the upgraded data was built from checkpoint %s", got, c.State, checkpoint)
	}
	total, _ := strconv.ParseInt(h.PAXRecords[sizeRecord], 10, 64)
	counted.Done, counted.Tell = 0, func(done int64) {
		if total > 0 { // the padding and the end of the stream are not counted in it
			done = min(done, total)
		}
		count(done, total)
	}
	return unpackEntries(t, old, dir)
}

func unpackEntries(t *tar.Reader, old, dir string) error {
	var missing []string // files of tables that this node does not have
	unlogged := map[string]bool{}
	for {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return fmt.Errorf("receive the upgraded data: %w", err)
		}
		if main, ok := strings.CutSuffix(h.Name, "_init"); ok {
			unlogged[main] = true
		}
		err = unpackEntry(t, h, old, dir)
		if errors.Is(err, fs.ErrNotExist) && h.Typeflag == tar.TypeLink {
			missing, err = append(missing, h.Name), nil
		}
		if err != nil {
			return fmt.Errorf("receive the upgraded data: %w", err)
		}
	}
	// A standby has no content for unlogged tables, and recreates free space and visibility maps on demand.
	missing = slices.DeleteFunc(missing, func(name string) bool {
		whole, _, _ := strings.Cut(filepath.Base(name), ".")
		main, fork, _ := strings.Cut(whole, "_")
		return fork == "fsm" || fork == "vm" || unlogged[filepath.Join(filepath.Dir(name), main)]
	})
	if len(missing) > 0 {
		return fmt.Errorf("receive the upgraded data: %d files are missing here, such as %s", len(missing), missing[0])
	}
	return syncVolumes(dir)
}

func unpackEntry(t *tar.Reader, h *tar.Header, old, dir string) error {
	root, name, err := rootOf(dir, h.Name)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	switch h.Typeflag {
	case tar.TypeDir:
		return root.MkdirAll(name, 0o700)
	case tar.TypeLink:
		return linkOldFile(old, h.Linkname, root, name)
	case tar.TypeSymlink: // each node has its own location for a tablespace
		if location, err := os.Readlink(filepath.Join(old, h.Name)); err == nil && filepath.Dir(h.Name) == "pg_tblspc" {
			return root.Symlink(location, name)
		}
	case tar.TypeReg:
		f, err := root.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, h.FileInfo().Mode().Perm())
		if err != nil {
			return err
		}
		_, err = io.Copy(f, t)
		return errors.Join(err, f.Close())
	}
	return fmt.Errorf("%s is neither a file, a directory nor a tablespace of this node", h.Name)
}

var inTablespace = regexp.MustCompile(`^(pg_tblspc/\d+)/(.+)$`)

// rootOf opens the data directory, or the tablespace that holds a path of it, and returns the name below that. The
// link of a tablespace is the only one that may lead out.
func rootOf(dir, path string) (root *os.Root, name string, err error) {
	if m := inTablespace.FindStringSubmatch(path); m != nil {
		dir, path = filepath.Join(dir, m[1]), m[2]
	}
	root, err = os.OpenRoot(dir)
	return root, path, err
}

// linkOldFile links between two open directories, because Root.Link works only within one root.
func linkOldFile(old, oldPath string, root *os.Root, name string) error {
	oldRoot, oldName, err := rootOf(old, oldPath)
	if err != nil {
		return err
	}
	defer func() { _ = oldRoot.Close() }()
	from, err := oldRoot.Open(filepath.Dir(oldName))
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := root.Open(filepath.Dir(name))
	if err != nil {
		return err
	}
	defer to.Close()
	if err := unix.Linkat(int(from.Fd()), filepath.Base(oldName), int(to.Fd()), filepath.Base(name), 0); err != nil {
		return &os.LinkError{Op: "link", Old: filepath.Join(old, oldPath), New: filepath.Join(root.Name(), name), Err: err}
	}
	return nil
}
