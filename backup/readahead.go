// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"io"
	"sync"
)

const (
	readAheadChunks    = 4
	readAheadChunkSize = 256 << 10
)

// readAhead reads in the background. A restore thus decrypts and decompresses on one CPU, while another checks and writes.
type readAhead struct {
	filled  chan []byte // closed after the last chunk
	free    chan []byte // closed by Close
	err     error       // why filled was closed
	reading sync.WaitGroup

	chunk, unread []byte // the last one received, and its rest
}

func newReadAhead(from io.Reader) *readAhead {
	r := &readAhead{filled: make(chan []byte, readAheadChunks), free: make(chan []byte, readAheadChunks)}
	for range readAheadChunks {
		r.free <- make([]byte, readAheadChunkSize)
	}
	r.reading.Go(func() {
		defer close(r.filled)
		for chunk := range r.free {
			var n int
			n, r.err = from.Read(chunk[:cap(chunk)])
			r.filled <- chunk[:n]
			if r.err != nil {
				return
			}
		}
	})
	return r
}

func (r *readAhead) Read(b []byte) (int, error) {
	for len(r.unread) == 0 {
		if r.chunk != nil {
			r.free <- r.chunk
		}
		var more bool
		if r.chunk, more = <-r.filled; !more {
			return 0, r.err
		}
		r.unread = r.chunk
	}
	n := copy(b, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

// Close returns when the source is no longer read.
func (r *readAhead) Close() {
	close(r.free)
	r.reading.Wait()
}
