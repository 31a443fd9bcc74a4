// SPDX-License-Identifier: Apache-2.0

package proc

import (
	"io"
	"os"
	"sync"
	"time"
)

// pipes connects the standard input and outputs of a child. Files are given to it as they are; for anything else a
// goroutine copies the data.
type pipes struct {
	childFiles [3]*os.File
	childEnds  []*os.File // our copies of their ends
	parentEnds []*os.File
	copies     []func()
	wg         sync.WaitGroup
}

func openPipes(spec Spec) (p *pipes, err error) {
	p = &pipes{}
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
	p.childEnds, p.parentEnds = append(p.childEnds, rd), append(p.parentEnds, wr)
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
	p.childEnds, p.parentEnds = append(p.childEnds, wr), append(p.parentEnds, rd)
	p.copies = append(p.copies, func() {
		p.wg.Go(func() { _, _ = io.Copy(w, rd) })
	})
	return wr, nil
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
	for _, f := range p.parentEnds {
		_ = f.Close()
	}
}

// drain waits until all output was read, but only for a limited time, because a grandchild may have inherited the
// pipe.
func (p *pipes) drain(limit time.Duration) {
	done := make(chan struct{})
	go func() { p.wg.Wait(); close(done) }()
	select {
	case <-done:
	case <-time.After(limit):
	}
	p.abort()
	<-done
}
