// SPDX-License-Identifier: Apache-2.0

package major

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// checkpointFile is the first entry of the tar stream. It holds the LSN of the old directory's last checkpoint.
const checkpointFile = "pgquorum.checkpoint"

// Pack writes an upgraded data directory as a tar stream, for a node that has the same old data. Files hard-linked to
// the old directory are sent by name only: pg_upgrade keeps the content and paths of relation files. checkpoint is the
// old directory's shutdown checkpoint.
func Pack(w io.Writer, old, dir, checkpoint string) error {
	t := tar.NewWriter(w)
	err := t.WriteHeader(&tar.Header{Name: checkpointFile, Mode: 0o600, Size: int64(len(checkpoint))})
	if err == nil {
		_, err = io.WriteString(t, checkpoint)
	}
	if err == nil {
		err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || path == dir {
				return err
			}
			name, err := filepath.Rel(dir, path)
			if err != nil {
				return err
			}
			return packEntry(t, old, path, name)
		})
	}
	if err == nil {
		err = t.Close()
	}
	if err != nil {
		return fmt.Errorf("pack the upgraded data: %w", err)
	}
	return nil
}

func packEntry(t *tar.Writer, old, path, name string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return err
	}
	h, err := tar.FileInfoHeader(info, "")
	if err != nil {
		return err
	}
	h.Name = name
	if was, err := os.Lstat(filepath.Join(old, name)); err == nil && info.Mode().IsRegular() && os.SameFile(was, info) {
		h.Typeflag, h.Linkname, h.Size = tar.TypeLink, name, 0
	}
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
// stopped, with a restartpoint at the same shutdown checkpoint.
func Unpack(r io.Reader, old, dir string) error {
	if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	t := tar.NewReader(r)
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
		if !filepath.IsLocal(h.Name) {
			return fmt.Errorf("receive the upgraded data: %s is outside the directory", h.Name)
		}
		if main, ok := strings.CutSuffix(h.Name, "_init"); ok {
			unlogged[main] = true
		}
		err = unpackEntry(t, h, old, dir)
		if errors.Is(err, fs.ErrNotExist) && h.Typeflag == tar.TypeLink {
			missing, err = append(missing, h.Name), nil
		}
		if err != nil {
			return err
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
	return durable.SyncVolume(dir)
}

func unpackEntry(t *tar.Reader, h *tar.Header, old, dir string) error {
	path := filepath.Join(dir, h.Name)
	switch h.Typeflag {
	case tar.TypeDir:
		return os.MkdirAll(path, 0o700)
	case tar.TypeLink:
		return os.Link(filepath.Join(old, h.Name), path)
	case tar.TypeReg:
		f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, h.FileInfo().Mode().Perm())
		if err != nil {
			return err
		}
		_, err = io.Copy(f, t)
		return errors.Join(err, f.Close())
	}
	return fmt.Errorf("%s is neither a file nor a directory", h.Name)
}
