// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"
)

// composeNames are the files that Compose looks for. With two of them in a directory, it ignores one.
var composeNames = []string{composeFile, "docker-compose.yaml", "compose.yml", "compose.yaml"}

func randomHex(bytes int) string {
	b := make([]byte, bytes)
	_, _ = rand.Read(b) // it never fails
	return hex.EncodeToString(b)
}

// readSecrets keeps the directory's existing secrets, which may belong to a running cluster, and generates the others.
func readSecrets(root *os.Root) (secrets map[string]string, kept []string, err error) {
	secrets = map[string]string{}
	for _, name := range secretNames {
		file := path.Join(secretsDir, name)
		text, err := root.ReadFile(file)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			secrets[name] = randomHex(24) + "\n"
		case err != nil:
			return nil, nil, err
		case strings.TrimSpace(string(text)) == "":
			return nil, nil, fmt.Errorf("%s is empty: fill it, or delete it to get a random one", file)
		default:
			secrets[name], kept = string(text), append(kept, file)
		}
	}
	return secrets, kept, nil
}

// checkNoneExist fails if any of the files exists. Even a new .env would do harm: it renames an existing project, which
// then gets empty volumes.
func checkNoneExist(root *os.Root, files []file) error {
	for _, f := range files {
		paths := []string{f.path}
		if path.Base(f.path) == composeFile {
			paths = nil
			for _, name := range composeNames {
				paths = append(paths, path.Join(path.Dir(f.path), name))
			}
		}
		for _, p := range paths {
			if _, err := root.Lstat(p); err == nil {
				return fmt.Errorf("%s exists, and init never overwrites: run it in an empty directory, or swap the database of that project with --from", p)
			}
		}
	}
	return nil
}

// writer creates files that belong to the owner of their directory.
type writer struct {
	root     *os.Root
	uid, gid int
	created  []string
}

func newWriter(root *os.Root) (*writer, error) {
	info, err := root.Stat(".")
	if err != nil {
		return nil, err
	}
	w := &writer{root: root, uid: -1, gid: -1}
	if owner, ok := info.Sys().(*syscall.Stat_t); ok && os.Geteuid() == 0 {
		w.uid, w.gid = int(owner.Uid), int(owner.Gid)
	}
	return w, nil
}

// replace writes a file whole or not at all, with exactly its mode.
func (w *writer) replace(f file) error {
	if f.mode.IsDir() {
		if err := w.mkdir(f.path); err != nil {
			return err
		}
		return w.root.Chmod(f.path, f.mode)
	}
	if f.keepText {
		now := time.Now() // it tells which programs were chosen last
		err := errors.Join(w.root.Chmod(f.path, f.mode), w.root.Chtimes(f.path, now, now))
		if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	partial := file{path: f.path + ".partial", text: f.text, mode: f.mode}
	_ = w.root.Remove(partial.path) // of an interrupted run; if it stays, create fails
	err := w.create(partial)
	if err == nil {
		err = w.root.Chmod(partial.path, f.mode)
	}
	if err != nil {
		_ = w.root.Remove(partial.path) // it may not exist
		return err
	}
	return w.root.Rename(partial.path, f.path)
}

// write creates all files, and the ignore files that they need, or none.
func write(root *os.Root, files []file, backupDirs []string) error {
	if err := checkNoneExist(root, files); err != nil {
		return err
	}
	ignoring, err := ignoreFiles(root, files, backupDirs)
	if err != nil {
		return err
	}
	w, err := newWriter(root)
	if err != nil {
		return err
	}
	for _, f := range slices.Concat(files, ignoring) { // an addition to a file is not undone, so those come last
		if err := w.create(f); err != nil {
			for _, p := range slices.Backward(w.created) {
				err = errors.Join(err, root.Remove(p))
			}
			return err
		}
	}
	return nil
}

func (w *writer) extend(f file) error {
	out, err := w.root.OpenFile(f.path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = out.WriteString(f.text)
	return errors.Join(err, out.Sync(), out.Close())
}

func (w *writer) create(f file) error {
	if f.appended {
		return w.extend(f)
	}
	if err := w.mkdir(path.Dir(f.path)); err != nil {
		return err
	}
	if f.mode.IsDir() {
		if err := w.mkdir(f.path); err != nil {
			return err
		}
		if err := w.root.Lchown(f.path, f.owner, -1); err != nil && !errors.Is(err, errors.ErrUnsupported) {
			return fmt.Errorf("give %s to the user of Postgres, for which init has to run without --user: %w", f.path, err)
		}
		return nil
	}
	out, err := w.root.OpenFile(f.path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, f.mode)
	if err != nil {
		return err
	}
	_, err = out.WriteString(f.text)
	return errors.Join(err, w.recordAndChown(f.path), out.Sync(), out.Close())
}

func (w *writer) mkdir(dir string) error {
	if _, err := w.root.Stat(dir); err == nil {
		return nil
	}
	if err := w.mkdir(path.Dir(dir)); err != nil {
		return err
	}
	if err := w.root.Mkdir(dir, 0o700); err != nil {
		return err
	}
	return w.recordAndChown(dir)
}

func (w *writer) recordAndChown(p string) error {
	w.created = append(w.created, p)
	if err := w.root.Lchown(p, w.uid, w.gid); !errors.Is(err, errors.ErrUnsupported) { // some shared folders have no owners
		return err
	}
	return nil
}
