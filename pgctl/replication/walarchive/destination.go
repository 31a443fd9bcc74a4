// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/internal/shellword"
)

// After a failover or a crash, a file may have to be archived that the archive has already, in whole or in part. Most
// commands then fail for good, because they refuse to overwrite, and some overwrite what they should not. PostgreSQL
// has no way to ask an archive. So this file recognizes common forms of archive_command, and derives from them where to
// look or what to run. The guard is the "test ! -f FILE &&" with which the manual's example begins.

// destination describes how to inspect an archive. It is zero for an unrecognised archive_command.
type destination struct {
	dir           string // the command copies files there unchanged
	existsCommand string // or: a shell command that exits with 0 if the archive has %f, and with 1 if not; it may write %p
	slow          bool   // the check takes as long as archiving the file
}

var (
	copyCommand = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(?:test ! -[fe] \S+ && |\[ ! -[fe] \S+ \] && )?(?:/usr)?(?:/bin/)?cp(?: -[afp]+)* %p (\S+)(?: && mv (\S+) (\S+))?(?: && sync(?: [^\s;&|]+)*)?$`)
	})
	guardCommand = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(?:test ! (-[fe] [^\s;&|]*%f[^\s;&|]*)|\[ ! (-[fe] [^\s;&|]*%f[^\s;&|]*) \]) && `)
	})
	plainPath = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^/[\pL\pN_/.@+:,=-]*$`)
	})
	pgBackRest = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(?:\S*/)?pgbackrest(?: --[^\s;&|<>]+)* archive-push(?: --[^\s;&|<>]+)* "?%p"?(?: --[^\s;&|<>]+)*$`)
	})
)

// destinationOf recognises pgBackRest, the cp command of the Postgres manual with its variants, and any command that
// begins with the same test guard.
func destinationOf(command string) destination {
	command = strings.Join(strings.Fields(command), " ")
	if pgBackRest().MatchString(command) {
		get := strings.NewReplacer(" --archive-async", "", " archive-push", " archive-get", `"%p"`, "%f %p", "%p",
			"%f %p").Replace(command)
		return destination{existsCommand: get + " --no-archive-async", slow: true}
	}
	if m := copyCommand().FindStringSubmatch(strings.NewReplacer(`"`, "", "'", "").Replace(command)); m != nil &&
		(m[2] == "" || m[2] == m[1]) {
		if dir := strings.TrimSuffix(cmp.Or(m[3], m[1]), "/%f"); plainPath().MatchString(dir) {
			return destination{dir: dir}
		}
	}
	if m := guardCommand().FindStringSubmatch(command); m != nil {
		return destination{existsCommand: "test " + m[1] + m[2]}
	}
	return destination{}
}

// lookupResult is what an archive holds under a file name.
type lookupResult uint8

const (
	notFound        lookupResult = iota // or not known
	foundUnverified                     // its content is not known
	foundIdentical
	copyCompleted // a partial copy was completed
	foundDifferent
)

// reconcileCopy compares a file with its copy in dir, and completes an interrupted copy.
func reconcileCopy(path, dir string) (lookupResult, error) {
	target := filepath.Join(dir, filepath.Base(path))
	theirs, err := os.Open(target)
	if errors.Is(err, fs.ErrNotExist) {
		_, err = os.Stat(dir) // an unmounted share proves nothing
		return notFound, err
	} else if err != nil {
		return notFound, err
	}
	defer theirs.Close()
	ours, err := os.Open(path)
	if err != nil {
		return notFound, err
	}
	defer ours.Close()
	if f, err := compareContents(theirs, ours); f != copyCompleted {
		return f, err
	}
	out, err := os.OpenFile(target, os.O_WRONLY, 0) // in place: a cp that is still running writes the same bytes
	if err != nil {
		return notFound, err
	}
	_, err = io.Copy(out, io.NewSectionReader(ours, 0, math.MaxInt64))
	if err = errors.Join(err, out.Sync(), out.Close()); err != nil {
		return notFound, err
	}
	return copyCompleted, nil
}

// compareContents returns copyCompleted if writing ours over theirs would add data and lose none. A killed cp leaves a
// short file, and a power failure may leave zeros.
func compareContents(theirs, ours io.Reader) (lookupResult, error) {
	a, b, result := make([]byte, 64<<10), make([]byte, 64<<10), foundIdentical
	for {
		n, errA := readChunk(theirs, a)
		m, errB := readChunk(ours, b)
		switch err := errors.Join(errA, errB); {
		case err != nil:
			return notFound, err
		case n > m:
			return foundDifferent, nil
		case m == 0:
			return result, nil
		case bytes.Equal(a[:n], b[:m]):
			continue
		}
		for i, c := range a[:n] {
			if c != 0 && c != b[i] {
				return foundDifferent, nil
			}
		}
		result = copyCompleted
	}
}

func readChunk(r io.Reader, b []byte) (int, error) {
	n, err := io.ReadFull(r, b)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	return n, err
}

func (k *Reconciler) lookUp(ctx context.Context, name string, to destination) (lookupResult, error) {
	if to.dir != "" {
		return k.compareWithArchive(name, to.dir)
	}
	if to.existsCommand == "" {
		return notFound, nil
	}
	scratch := filepath.Join(k.stateDir, "archived.tmp")
	defer func() { _ = os.Remove(scratch) }()
	command := strings.NewReplacer("%%", "%", "%f", name, "%p", shellword.Quote(scratch)).Replace(to.existsCommand)
	switch code, err := k.server.Shell(ctx, command); {
	case err != nil || code == 1:
		return notFound, err
	case code != 0:
		return notFound, fmt.Errorf("the archive lookup of %s exited with status %d", name, code)
	}
	return foundUnverified, nil
}

func (k *Reconciler) compareWithArchive(name, dir string) (lookupResult, error) {
	f, err := reconcileCopy(k.dir.path(name), dir)
	if f == copyCompleted {
		k.log.Warn("completed a partial copy in the archive", "file", name, "path", dir)
	}
	return f, err
}
