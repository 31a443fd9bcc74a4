// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
)

const (
	bufferSize = 32 << 10
	headerSize = 5 // message type and length
)

// buffers are held only while data is in flight, so that an idle session has none.
var buffers = sync.Pool{New: func() any { return new([bufferSize]byte) }}

var errProtocol = errors.New("invalid PostgreSQL protocol message")

// Conn frames incoming bytes into protocol messages. Writes pass through.
type Conn struct {
	net.Conn
	buffer *[bufferSize]byte // nil while idle
	from   int               // buffer[from:to] was not returned yet
	to     int
	rest   int // bytes still to come of a message longer than the buffer
	head   [headerSize]byte
}

// Next waits for data, and returns all complete messages, or the first chunk of one that is longer than the buffer.
// part is true for its later chunks. The bytes are valid until the next call.
func (c *Conn) Next() (b []byte, part bool, err error) {
	if c.buffer != nil && c.from == c.to {
		buffers.Put(c.buffer)
		c.buffer = nil
	}
	if c.rest > 0 {
		return c.nextChunk()
	}
	if c.buffer == nil {
		if _, err := io.ReadFull(c.Conn, c.head[:]); err != nil {
			return nil, false, err
		}
		c.buffer = buffers.Get().(*[bufferSize]byte)
		c.from, c.to = 0, copy(c.buffer[:], c.head[:])
	} else if c.from > 0 {
		c.to = copy(c.buffer[:], c.buffer[c.from:c.to])
		c.from = 0
	}
	for {
		whole, next, err := completeLength(c.buffer[:c.to])
		if err != nil {
			return nil, false, err
		}
		if whole == 0 && c.to == bufferSize {
			whole, c.rest = bufferSize, next-bufferSize
		}
		if whole > 0 {
			c.from = whole
			return c.buffer[:whole], false, nil
		}
		n, err := c.Read(c.buffer[c.to:])
		if c.to += n; n == 0 && err != nil {
			return nil, false, err
		}
	}
}

// nextChunk returns the next chunk of a long message.
func (c *Conn) nextChunk() ([]byte, bool, error) {
	if c.buffer == nil {
		b := buffers.Get().(*[bufferSize]byte)
		n, err := c.Read(b[:min(bufferSize, c.rest)])
		if n == 0 && err != nil {
			buffers.Put(b)
			return nil, false, err
		}
		c.buffer, c.from, c.to = b, 0, n
	}
	n := min(c.to-c.from, c.rest)
	b := c.buffer[c.from : c.from+n]
	c.from += n
	c.rest -= n
	return b, true, nil
}

// MidMessage reports whether a message has been returned only in part.
func (c *Conn) MidMessage() bool { return c.rest > 0 }

// completeLength returns the length of the complete messages at the start of b, and that of the following one.
func completeLength(b []byte) (whole, next int, err error) {
	for len(b)-whole >= headerSize {
		n := int(binary.BigEndian.Uint32(b[whole+1:]))
		if n < headerSize-1 || n > 1<<30 {
			return 0, 0, errProtocol
		}
		if next = n + 1; next > len(b)-whole {
			break
		}
		whole += next
	}
	return whole, next, nil
}
