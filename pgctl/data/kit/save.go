// SPDX-License-Identifier: Apache-2.0

package kit

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// When a user changes the image to a newer major version, the data needs binaries that the container no longer has. So
// each node saves a "kit" on its volume beforehand: the image's Postgres programs, modules and shared files, and the
// libraries that they need (PROTOCOL 20.1). A kit is named after a hash of its list of files, so each image is copied
// only once.

// tools are the programs that must match the data's major version. Others, such as psql, work with older servers. A newer
// pg_dump can read such a server, but writes statements that it refuses.
var tools = []string{"postgres", "initdb", "pg_checksums", "pg_controldata", "pg_ctl", "pg_dump", "pg_resetwal", "pg_rewind", "pg_waldump"}

// HasProgram reports whether a kit has this program. Those of release 0.3.0 and earlier lack pg_dump.
func HasProgram(program string) bool { return slices.Contains(tools, program) }

// excluded matches the files that a kit omits. Without llvmjit there is no JIT, and no need for 130 MB of LLVM.
var excluded = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`/(bitcode|pgxs|man|doc)$|/llvmjit[^/]*$`) })

// freeSpaceFactor is the free space that saving a kit requires, as a multiple of its size.
const freeSpaceFactor = 5

// Image is a Postgres that is to be saved.
type Image struct {
	Bin string // the directory of its programs
	// Run runs a program and returns what it has printed, also after an error.
	Run func(ctx context.Context, path string, args ...string) (string, error)

	major int
}

// file is a file to be copied into the kit.
type file struct {
	path string // in the image
	size int64
}

// ErrScript is the error for an image whose postgres IsScript.
var ErrScript = errors.New("postgres is a script in the data's image, and no other image can run a copy of that: " +
	"keep that major version, or upgrade by dump and restore (docs/guides/upgrade.md)")

// IsScript reports whether the postgres in a directory only starts the real one, as in images that Nix has built.
func IsScript(bin string) bool {
	f, err := os.Open(filepath.Join(bin, "postgres"))
	if err != nil {
		return false // whoever runs it reports that
	}
	defer f.Close()
	var magic [2]byte
	_, err = io.ReadFull(f, magic[:])
	return err == nil && string(magic[:]) == "#!"
}

// Save writes the image's Postgres into the state directory, unless it is there already.
func Save(ctx context.Context, state string, i Image) (saved bool, err error) {
	if IsScript(i.Bin) {
		return false, ErrScript
	}
	out, err := i.Run(ctx, filepath.Join(i.Bin, "postgres"), "--version")
	if err == nil {
		i.major, err = ParseMajor(out)
	}
	if err != nil {
		return false, fmt.Errorf("save postgres for newer images: %w", err)
	}
	files, name, err := i.files()
	if err != nil {
		return false, fmt.Errorf("save postgres %d for newer images: %w", i.major, err)
	}
	of := filepath.Join(state, Dir, strconv.Itoa(i.major))
	if fsinfo.Resolves(filepath.Join(of, name, manifestFile)) {
		return false, removeOthers(of, name) // an interrupted Save may have left the kit of an earlier image
	}
	if err := writeKit(ctx, state, i.major, &name, func(root *os.Root) error { return i.copy(ctx, root, files) }); err != nil {
		return false, fmt.Errorf("save postgres %d for newer images: %w", i.major, err)
	}
	return true, nil
}

// ParseMajor parses the major version from the output of postgres --version.
func ParseMajor(output string) (int, error) {
	if found := versionPattern().FindStringSubmatch(output); found != nil {
		return strconv.Atoi(found[1])
	}
	return 0, fmt.Errorf("unexpected output of postgres --version: %q", output)
}

var versionPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(` (\d+)`) })

// files lists the installation's files, and derives a name for the kit from their paths, sizes and times.
func (i Image) files() (out []file, name string, err error) {
	lib := LibDir(i.Bin)
	share := ShareDir(i.Bin, i.major)
	if lib == "" || share == "" {
		return nil, "", fmt.Errorf("the libraries or the shared files that belong to %s are not where images have them", i.Bin)
	}
	id := fnv.New64a()
	add := func(path string) error {
		info, err := os.Stat(path) // some files are links
		if errors.Is(err, fs.ErrNotExist) || (err == nil && !info.Mode().IsRegular()) {
			return nil
		}
		if err == nil {
			fmt.Fprintln(id, path, info.Size(), imageTime(info))
			out = append(out, file{path, info.Size()})
		}
		return err
	}
	for _, t := range tools {
		err = errors.Join(err, add(filepath.Join(i.Bin, t)))
	}
	for _, dir := range []string{lib, share} {
		err = errors.Join(err, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case d.IsDir() && excluded().MatchString(path):
				return fs.SkipDir
			case d.IsDir() || excluded().MatchString(path):
				return nil
			}
			return add(path)
		}))
	}
	return out, strconv.FormatUint(id.Sum64(), 16), err
}

// imageTime is a file's time in the image. Our extension has none: each new container writes it, under the names of its version.
func imageTime(info fs.FileInfo) int64 {
	if name := info.Name(); name == "pgquorum.control" || strings.HasPrefix(name, "pgquorum--") {
		return 0
	}
	return info.ModTime().UnixNano()
}

// findDir returns the first of dirs, relative to bin, that contains the named file.
func findDir(bin, name string, dirs ...string) string {
	for _, d := range dirs {
		if found, _ := filepath.Glob(filepath.Join(bin, d, name)); len(found) > 0 {
			return filepath.Dir(found[0])
		}
	}
	return ""
}

// ShareDir returns sharedir, or "" if it is in none of the usual locations.
func ShareDir(bin string, major int) string {
	return findDir(bin, "postgres.bki", "../share", "../share/postgresql", "../share/pgsql", "../../../../share/postgresql/"+strconv.Itoa(major))
}

// LibDir returns pkglibdir, or "" if it is in none of the usual locations.
func LibDir(bin string) string {
	return findDir(bin, "plpgsql.so", "../lib", "../lib/postgresql", "../lib*/pgsql")
}

var (
	lddLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`=> (/\S+) \(0x`) })
	// systemLibrary matches the loader and libc, which must come from the running image.
	systemLibrary = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(ld-|lib(c|m|mvec|dl|rt|pthread|resolv|util|anl|nsl)\.so)`)
	})
)

// libraries asks ldd for the shared libraries that Postgres' programs and modules depend on, and adds the data of ICU.
func (i Image) libraries(ctx context.Context, files []file) ([]string, error) {
	var objects, found []string
	for _, f := range files {
		if filepath.Dir(f.path) == i.Bin || strings.HasSuffix(f.path, ".so") {
			objects = append(objects, f.path)
		}
	}
	out, err := i.ldd(ctx, objects)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	ownDir := LibDir(i.Bin)
	for _, m := range lddLine().FindAllStringSubmatch(out, -1) {
		if !systemLibrary().MatchString(filepath.Base(m[1])) && filepath.Dir(m[1]) != ownDir && !slices.Contains(found, m[1]) {
			found = append(append(found, m[1]), icuDataOf(m[1])...)
		}
	}
	if len(found) == 0 {
		return nil, errors.Join(err, errors.New("ldd names no libraries"))
	}
	slices.Sort(found)
	return slices.Compact(found), nil
}

// ldd returns what that program prints for all the files, and its last error. The error says little: ldd fails for a static
// program, and with musl for every module that uses the server's symbols.
func (i Image) ldd(ctx context.Context, paths []string) (string, error) {
	together, err := i.Run(ctx, "ldd", paths...)
	out := []string{together}
	for _, path := range paths {
		// The ldd of glibc prints a heading for each file. That of musl ignores all but the first.
		if ctx.Err() == nil && !strings.Contains(together, path+":\n") {
			var alone string
			alone, err = i.Run(ctx, "ldd", path)
			out = append(out, alone)
		}
	}
	return strings.Join(out, ""), err
}

func (i Image) copy(ctx context.Context, root *os.Root, files []file) error {
	libraries, err := i.libraries(ctx, files)
	if err != nil {
		return err
	}
	for _, path := range libraries {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		files = append(files, file{path, info.Size()})
	}
	var size int64
	for _, f := range files {
		size += f.size
	}
	volume, err := fsinfo.SpaceAt(root.Name())
	if err != nil {
		return fmt.Errorf("read the free space: %w", err)
	}
	if volume.Free < freeSpaceFactor*size {
		return fmt.Errorf("its %s are copied only where %s are free, and the volume has %s", bytesize.Format(size), bytesize.Format(freeSpaceFactor*size), bytesize.Format(volume.Free))
	}
	for _, f := range files {
		if err := errors.Join(ctx.Err(), copyFile(root, f.path)); err != nil {
			return err
		}
	}
	text, err := json.Marshal(manifest{Bin: i.Bin, Libraries: libraries})
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(root.Name(), manifestFile), text)
}

// copyFile copies a file of the image to the same path below root.
func copyFile(root *os.Root, path string) error {
	in, err := os.Open(path)
	if err != nil {
		return err
	}
	defer in.Close()
	return createFile(root, filepath.Join(".", path), in)
}

// createFile writes a file of a kit. All are executable, because some loaders require that of libraries.
func createFile(root *os.Root, path string, from io.Reader) error {
	if err := root.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	out, err := root.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o700)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, from)
	return errors.Join(err, out.Close())
}
