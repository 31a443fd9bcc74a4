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
	headerSize = 5 // a type, and the length of what follows, with itself
)

// buffers are held only while bytes move, so that an idle session has none.
var buffers = sync.Pool{New: func() any { return new([bufferSize]byte) }}

var errMessage = errors.New("this is no message of Postgres' protocol")

// Conn splits what arrives into messages. What is written goes straight to the connection.
type Conn struct {
	net.Conn
	buffer *[bufferSize]byte // nil while nothing has arrived
	from   int               // what was not returned yet
	to     int
	rest   int // bytes that are still to come of a message that is longer than the buffer
	head   [headerSize]byte
}

// Next waits for a message. It returns all that have arrived as a whole, or the first part of one that is longer than the buffer. part
// is true for every later part of that one. The bytes are valid until the next call.
func (c *Conn) Next() (b []byte, part bool, err error) {
	if c.buffer != nil && c.from == c.to {
		buffers.Put(c.buffer)
		c.buffer = nil
	}
	if c.rest > 0 {
		return c.more()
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
		whole, next, err := complete(c.buffer[:c.to])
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

// more returns the next part of a long message.
func (c *Conn) more() ([]byte, bool, error) {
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

// Cut reports whether a part of a message was returned, and the rest was not. If the connection has ended, it never will be.
func (c *Conn) Cut() bool { return c.rest > 0 }

// complete is how many bytes whole messages take at the beginning of b, and how long the one after them is.
func complete(b []byte) (whole, next int, err error) {
	for len(b)-whole >= headerSize {
		n := int(binary.BigEndian.Uint32(b[whole+1:]))
		if n < headerSize-1 || n > 1<<30 {
			return 0, 0, errMessage
		}
		if next = n + 1; next > len(b)-whole {
			break
		}
		whole += next
	}
	return whole, next, nil
}

// message is one, or the beginning of one that is longer than the buffer.
type message struct {
	kind byte
	body []byte
	all  []byte // with its header
	long bool   // body is not all of it
}

// each calls f for every message in b.
func each(b []byte, f func(message)) {
	for len(b) > 0 {
		m := first(b)
		f(m)
		b = b[len(m.all):]
	}
}

func first(b []byte) message {
	size := int(binary.BigEndian.Uint32(b[1:])) + 1
	n := min(size, len(b))
	return message{kind: b[0], body: b[headerSize:n], all: b[:n], long: size > len(b)}
}
