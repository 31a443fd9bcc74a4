// SPDX-License-Identifier: Apache-2.0

package proc

import (
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// pipes connects the standard input and outputs of a child. Files are given to it as they are; for anything else a
// goroutine copies the data.
type pipes struct {
	childFiles [3]*os.File
	childEnds  []*os.File     // our copies of their ends
	inputEnd   *os.File       // our end; nil: there is no pipe
	outputEnds []*os.File     // likewise
	keepOpen   bool           // the outputs, for as long as any process has them
	copies     []func()       // each starts the goroutine of a pipe, once the child runs
	wg         sync.WaitGroup // of the goroutines for the outputs
}

func openPipes(spec Spec) (p *pipes, err error) {
	p = &pipes{keepOpen: spec.ToLog}
	defer func() {
		if err != nil {
			p.closeChildEnds()
			p.abort()
		}
	}()
	if p.childFiles[0], err = p.input(spec.Stdin); err != nil {
		return p, err
	}
	if p.childFiles[1], err = p.output(spec.Stdout); err != nil {
		return p, err
	}
	if spec.Stderr != nil && spec.Stderr == spec.Stdout {
		p.childFiles[2] = p.childFiles[1]
		return p, nil
	}
	p.childFiles[2], err = p.output(spec.Stderr)
	return p, err
}

func (p *pipes) input(r io.Reader) (*os.File, error) {
	switch v := r.(type) {
	case nil:
		return p.null(os.O_RDONLY)
	case *os.File:
		return v, nil
	}
	rd, wr, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	p.childEnds, p.inputEnd = append(p.childEnds, rd), wr
	// Nobody waits for this goroutine: a reader that never ends must not delay the exit of a child that no longer
	// reads.
	p.copies = append(p.copies, func() {
		go func() { _, _ = io.Copy(wr, r); _ = wr.Close() }()
	})
	return rd, nil
}

func (p *pipes) output(w io.Writer) (*os.File, error) {
	switch v := w.(type) {
	case nil:
		return p.null(os.O_WRONLY)
	case *os.File:
		return v, nil
	}
	rd, wr, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	p.childEnds, p.outputEnds = append(p.childEnds, wr), append(p.outputEnds, rd)
	p.copies = append(p.copies, func() {
		p.wg.Go(func() { p.copyOutput(w, rd) })
	})
	return wr, nil
}

// copyOutput returns when the pipe has ended, or its deadline has passed. Even then it has copied all that the child wrote:
// a slow w may have used up the time.
func (p *pipes) copyOutput(w io.Writer, pipe *os.File) {
	_, err := io.Copy(w, pipe)
	mayBeInherited := errors.Is(err, os.ErrDeadlineExceeded)
	if mayBeInherited {
		_ = pipe.SetReadDeadline(time.Time{}) // it has just had one
		_, _ = io.CopyN(w, pipe, unreadBytes(pipe))
	}
	if mayBeInherited && p.keepOpen {
		go func() { _, _ = io.Copy(w, pipe); _ = pipe.Close() }()
		return
	}
	_ = pipe.Close()
}

func (p *pipes) null(flag int) (*os.File, error) {
	f, err := os.OpenFile(os.DevNull, flag, 0)
	if err == nil {
		p.childEnds = append(p.childEnds, f)
	}
	return f, err
}

func (p *pipes) closeChildEnds() {
	for _, f := range p.childEnds {
		_ = f.Close()
	}
}

func (p *pipes) run() {
	for _, f := range p.copies {
		f()
	}
}

func (p *pipes) abort() {
	for _, f := range append(p.outputEnds, p.inputEnd) {
		_ = f.Close() // which a nil file allows
	}
}

// drain waits until all output was read, but only for a limited time, because a grandchild may have inherited the
// pipe.
func (p *pipes) drain(limit time.Duration) {
	for _, f := range p.outputEnds {
		_ = f.SetReadDeadline(time.Now().Add(limit)) // it may have ended
	}
	p.wg.Wait()
	_ = p.inputEnd.Close()
}

// unreadBytes returns how much a pipe holds, or zero if that is not known.
func unreadBytes(pipe *os.File) int64 {
	var n uint32
	raw, err := pipe.SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetUint32(int(fd), unix.TIOCINQ) })
	}
	return int64(n)
}
