// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"iter"
)

// streamCheck verifies a base backup on its way to the bucket, as walkBaseBackup does on the way back (PROTOCOL 19.5). The
// manifest comes last, so it remembers a hash of each file's entry.
type streamCheck struct {
	seed  maphash.Seed
	files []uint64 // of the files received, in the order in which the manifest must list them
	done  bool     // the manifest has matched
}

func (c *streamCheck) readArchive(a Archive, r io.Reader, visit tarVisitor) error {
	for t := tar.NewReader(r); ; {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%s: %w", a.Name, err)
		}
		if h.Typeflag != tar.TypeReg {
			continue
		}
		got, err := describeFile(a, h, t, visit)
		if err != nil {
			return fmt.Errorf("%s: %w", a.pathOf(h), err)
		}
		c.files = append(c.files, maphash.Comparable(c.seed, got))
	}
}

func (c *streamCheck) readManifest(r io.Reader) error {
	for want, err := range manifestEntries(r) {
		if err != nil {
			return err
		}
		want.Encoded = "" // Path has its decoded form, and the hash was made without it
		if len(c.files) == 0 || c.files[0] != maphash.Comparable(c.seed, want) {
			return fmt.Errorf("%s did not arrive as the manifest describes it: if this recurs, check the machine's memory", want.Path)
		}
		c.files = c.files[1:]
	}
	c.done = len(c.files) == 0
	if !c.done {
		return fmt.Errorf("the manifest lacks the last %d files", len(c.files))
	}
	return nil
}

// tap lets a reading function see all that is written to a file. That function runs as a coroutine: a pipe would wake another
// thread for each message. Write hands its bytes over and resumes the function, whose Read pauses when it has used them
// up.
type tap struct {
	to      io.WriteCloser
	pending []byte // written, and not yet read by the function
	err     error  // of the function

	resume func() (struct{}, bool)
	pause  func(struct{}) bool
	finish func() // makes Read return io.EOF, and lets the function end
}

func newTap(to io.WriteCloser, read func(io.Reader) error) io.WriteCloser {
	t := &tap{to: to}
	t.resume, t.finish = iter.Pull(func(pause func(struct{}) bool) {
		t.pause = pause
		t.err = read(t)
	})
	return t
}

func (t *tap) Read(b []byte) (int, error) {
	for len(t.pending) == 0 {
		if !t.pause(struct{}{}) {
			return 0, io.EOF
		}
	}
	n := copy(b, t.pending)
	t.pending = t.pending[n:]
	return n, nil
}

func (t *tap) Write(b []byte) (int, error) {
	t.pending = b
	t.resume()
	if t.err != nil {
		return 0, t.err
	}
	return t.to.Write(b)
}

func (t *tap) Close() error {
	if t.err != nil { // Write has reported it
		return t.to.Close()
	}
	t.finish()
	return cmp.Or(t.to.Close(), t.err)
}
