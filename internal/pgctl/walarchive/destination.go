// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// destination is how to look into an archive. It is zero for a command that is not known.
type destination struct {
	dir  string // the command copies files there, as they are
	has  string // or: a shell command that exits with 0 if the archive has %f, and with 1 if not; it may write %p
	slow bool   // that takes as long as sending the file
}

var (
	copyCommand = regexp.MustCompile(`^(?:test ! -[fe] \S+ && |\[ ! -[fe] \S+ \] && )?(?:/usr)?(?:/bin/)?cp(?: -[afp]+)* %p (\S+)(?: && mv (\S+) (\S+))?(?: && sync(?: [^\s;&|]+)*)?$`)
	guard       = regexp.MustCompile(`^(?:test ! (-[fe] [^\s;&|]*%f[^\s;&|]*)|\[ ! (-[fe] [^\s;&|]*%f[^\s;&|]*) \]) && `)
	plainPath   = regexp.MustCompile(`^/[\pL\pN_/.@+:,=-]*$`)
	pgBackRest  = regexp.MustCompile(`^(?:\S*/)?pgbackrest(?: --[^\s;&|<>]+)* archive-push(?: --[^\s;&|<>]+)* "?%p"?(?: --[^\s;&|<>]+)*$`)
)

// destinationOf recognises pgBackRest, the cp of Postgres' manual with its close relatives, and whatever begins with the same guard.
func destinationOf(command string) destination {
	command = strings.Join(strings.Fields(command), " ")
	if pgBackRest.MatchString(command) {
		get := strings.NewReplacer(" --archive-async", "", " archive-push", " archive-get", `"%p"`, "%f %p", "%p", "%f %p").Replace(command)
		return destination{has: get + " --no-archive-async", slow: true}
	}
	if m := copyCommand.FindStringSubmatch(strings.NewReplacer(`"`, "", "'", "").Replace(command)); m != nil && (m[2] == "" || m[2] == m[1]) {
		if dir := strings.TrimSuffix(cmp.Or(m[3], m[1]), "/%f"); plainPath.MatchString(dir) {
			return destination{dir: dir}
		}
	}
	if m := guard.FindStringSubmatch(command); m != nil {
		return destination{has: "test " + m[1] + m[2]}
	}
	return destination{}
}

// found is what an archive has under a name.
type found uint8

const (
	nothing found = iota // or it is not known
	present              // its content is not known
	same
	completed // it had a part, and now has it all
	different
)

// reconcile compares a file with its copy in dir, and finishes a copy that was interrupted.
func reconcile(path, dir string) (found, error) {
	target := filepath.Join(dir, filepath.Base(path))
	theirs, err := os.Open(target)
	if errors.Is(err, fs.ErrNotExist) {
		_, err = os.Stat(dir) // a share that is away tells nothing
		return nothing, err
	} else if err != nil {
		return nothing, err
	}
	defer theirs.Close()
	ours, err := os.Open(path)
	if err != nil {
		return nothing, err
	}
	defer ours.Close()
	if f, err := compare(theirs, ours); f != completed {
		return f, err
	}
	out, err := os.OpenFile(target, os.O_WRONLY, 0) // in place: a cp that still runs writes the same bytes
	if err != nil {
		return nothing, err
	}
	_, err = io.Copy(out, io.NewSectionReader(ours, 0, math.MaxInt64))
	if err = errors.Join(err, out.Sync(), out.Close()); err != nil {
		return nothing, err
	}
	return completed, nil
}

// compare says completed if writing ours over theirs would add something and lose nothing. A kill leaves a short file, a power cut also
// zeros.
func compare(theirs, ours io.Reader) (found, error) {
	a, b, result := make([]byte, 64<<10), make([]byte, 64<<10), same
	for {
		n, errA := fill(theirs, a)
		m, errB := fill(ours, b)
		switch err := errors.Join(errA, errB); {
		case err != nil:
			return nothing, err
		case n > m:
			return different, nil
		case m == 0:
			return result, nil
		case bytes.Equal(a[:n], b[:m]):
			continue
		}
		for i, c := range a[:n] {
			if c != 0 && c != b[i] {
				return different, nil
			}
		}
		result = completed
	}
}

func fill(r io.Reader, b []byte) (int, error) {
	n, err := io.ReadFull(r, b)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	return n, err
}
