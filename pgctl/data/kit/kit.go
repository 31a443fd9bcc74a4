// SPDX-License-Identifier: Apache-2.0

package kit

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// When a user changes the image to a newer major version, the data needs binaries that the container no longer has. So
// each node saves a "kit" on its volume beforehand: a copy of the image's Postgres programs, extensions and libraries.
// The newer image runs the old data from there until it is upgraded (PROTOCOL 20.1, 20.2).
//
// This file finds a kit, and installs one atomically. A kit counts only if it has its manifest.

// Dir is where the kits are in the state directory: Dir/17/NAME is complete, and Dir/new is being written.
const Dir = "kit"

// Programs are postgres and its tools, all of one major version.
type Programs struct {
	Bin string   // their directory
	Env []string // additional environment variables, each a list of directories
}

// Has reports whether the program is among them.
func (p Programs) Has(program string) bool {
	return fsinfo.Resolves(filepath.Join(p.Bin, program))
}

// librariesVar is the dynamic loader's search path.
const librariesVar = "LD_LIBRARY_PATH="

// Environ returns env with what these programs need. Directories that env lists already are searched after theirs.
func (p Programs) Environ(env []string) []string {
	if len(p.Env) == 0 {
		return env
	}
	out, add := []string{}, slices.Clone(p.Env)
	for _, kv := range env {
		name, users, _ := strings.Cut(kv, "=")
		ours := slices.IndexFunc(add, func(kv string) bool { return strings.HasPrefix(kv, name+"=") })
		switch {
		case ours < 0:
			out = append(out, kv)
		case users != "":
			add[ours] += ":" + users
		}
	}
	return append(out, add...)
}

// DataMajor is the major version of a data directory; 0: there is no data.
func DataMajor(dir string) int {
	text, _ := os.ReadFile(filepath.Join(dir, "PG_VERSION"))
	n, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	return n
}

// manifest describes a kit. Paths are those of the source image, and the kit reproduces them below its root, because
// Postgres locates its files relative to its binary.
type manifest struct {
	Bin       string   `json:"bin"`
	Libraries []string `json:"libraries"` // shared libraries from outside Postgres' own directory, and ICU's data
}

const manifestFile = "kit.json"

// ErrNone means that there is no kit of this version.
var ErrNone = errors.New("no image has saved these binaries on this volume")

// fallbackLibDir is the directory of links to those libraries of the kit that the running image lacks. It holds no
// others, because programs that Postgres starts, such as archive_command, belong to the running image.
const fallbackLibDir = "lent"

// Find returns the programs of the kit for a major version.
func Find(state string, major int) (Programs, error) {
	all, err := filepath.Glob(filepath.Join(state, Dir, strconv.Itoa(major), "*", manifestFile))
	if err != nil || len(all) == 0 {
		return Programs{}, errors.Join(err, ErrNone)
	}
	var c manifest
	text, err := os.ReadFile(all[0])
	if err == nil {
		err = json.Unmarshal(text, &c)
	}
	if err != nil {
		return Programs{}, fmt.Errorf("read the kit: %w", err)
	}
	root := filepath.Dir(all[0])
	if IsScript(filepath.Join(root, c.Bin)) { // release 0.4.0 has saved those too
		return Programs{}, ErrScript
	}
	if err := linkMissingLibraries(root, c.Libraries); err != nil {
		return Programs{}, fmt.Errorf("link libraries of the kit: %w", err)
	}
	fallback := filepath.Join(root, fallbackLibDir)
	return Programs{Bin: filepath.Join(root, c.Bin), Env: append(icuEnv(c.Libraries, fallback), librariesVar+fallback)}, nil
}

// linkMissingLibraries links the libraries that this image lacks. Programs may be running from the kit, so correct
// links are not touched.
func linkMissingLibraries(root string, libraries []string) error {
	if err := os.MkdirAll(filepath.Join(root, fallbackLibDir), 0o700); err != nil {
		return err
	}
	for _, path := range libraries {
		link := filepath.Join(root, fallbackLibDir, filepath.Base(path))
		_, lacks := os.Stat(path)
		_, linked := os.Lstat(link)
		var err error
		switch {
		case lacks != nil && linked != nil:
			err = os.Symlink(filepath.Join("..", path), link)
		case lacks == nil && linked == nil:
			err = os.Remove(link)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func fillDir(dir string, fill func(root *os.Root) error) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	return errors.Join(fill(root), root.Close())
}

// writeKit creates a kit: fill writes its files below a temporary root. The complete kit is renamed into place, and
// replaces the others of its major version. *name is read after fill returns.
func writeKit(ctx context.Context, state string, major int, name *string, fill func(root *os.Root) error) error {
	kits := filepath.Join(state, Dir)
	if err := durable.Mkdir(kits, 0o700); err != nil {
		return err
	}
	lock, err := os.Open(kits)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := lockDir(ctx, lock); err != nil {
		return err
	}
	root, of := filepath.Join(kits, "new"), filepath.Join(kits, strconv.Itoa(major))
	if *name != "" && fsinfo.Resolves(filepath.Join(of, *name, manifestFile)) { // the previous lock holder wrote the same kit
		return removeOthers(of, *name)
	}
	defer func() { _ = os.RemoveAll(root) }()
	err = os.RemoveAll(root)
	if err == nil {
		err = fillDir(root, fill)
	}
	if err == nil {
		err = syncTree(ctx, root)
	}
	if err == nil {
		err = durable.Mkdir(of, 0o700)
	}
	if err == nil {
		err = removePartial(filepath.Join(of, *name))
	}
	if err == nil {
		err = durable.Rename(root, filepath.Join(of, *name))
		if errors.Is(err, fs.ErrExist) { // a received kit has its name only now
			return nil
		}
	}
	if err != nil {
		return err
	}
	return removeOthers(of, *name)
}

// removeOthers deletes the kits in a major version's directory, except the named one. Each loses its manifest first, so
// that Find never returns a half deleted one.
func removeOthers(of, name string) error {
	all, err := os.ReadDir(of)
	for _, e := range all {
		if e.Name() == name {
			continue
		}
		root := filepath.Join(of, e.Name())
		if err := durable.Remove(filepath.Join(root, manifestFile)); err != nil {
			return err
		}
		err = errors.Join(err, os.RemoveAll(root))
	}
	return err
}

// removePartial deletes what an interrupted removeOthers has left of a kit.
func removePartial(root string) error {
	_, err := os.Stat(filepath.Join(root, manifestFile))
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(root)
}

// lockDir locks a directory. The node and `pgquorum kit` may both be about to write there.
func lockDir(ctx context.Context, dir *os.File) error {
	for {
		if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EWOULDBLOCK) {
			return err
		}
		if !poll.Sleep(ctx, 100*time.Millisecond) {
			return fmt.Errorf("another process writes a kit: %w", ctx.Err())
		}
	}
}

// syncTree fsyncs all files. It sleeps as long as each fsync took, which leaves Postgres half of the disk's time.
func syncTree(ctx context.Context, root string) error {
	return filepath.WalkDir(root, func(path string, _ os.DirEntry, err error) error {
		begin := time.Now()
		if err == nil {
			err = durable.SyncDir(path) // which does the same for files
		}
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Since(begin)):
			return nil
		}
	})
}
