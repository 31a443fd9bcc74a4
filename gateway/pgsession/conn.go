// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"encoding/binary"
	"errors"
	"io"
	"net"

	"github.com/pgquorum/pgquorum/internal/rawconn"
)

// Reads the PostgreSQL protocol in a fixed buffer, whatever the length of a message. A long one is returned in chunks,
// so that a client cannot make the gateway allocate its size. An idle connection holds no buffer, since a gateway may
// have thousands.

const (
	bufferSize = rawconn.BufferSize
	headerSize = 5 // message type and length
	// bulkBytes is the size of Postgres' send buffer. A TLS record that is as long is rarely the last.
	bulkBytes = 8 << 10
)

var errProtocol = errors.New("invalid PostgreSQL protocol message")

// Conn frames incoming bytes into protocol messages.
type Conn struct {
	net.Conn
	socket *rawconn.Conn   // under TLS; may be nil
	buffer *rawconn.Buffer // nil while idle
	from   int             // buffer[from:to] was not returned yet
	to     int
	rest   int                  // bytes still to come of a message longer than the buffer
	head   [headerSize - 1]byte // too short for a message, which would be returned without those that came with it
}

// socketBelow returns that of a connection which is encrypted already, as a tunnel is. Otherwise it returns nil.
func socketBelow(c net.Conn) *rawconn.Conn {
	if layered, isLayered := c.(interface{ Socket() *rawconn.Conn }); isLayered {
		return layered.Socket()
	}
	return nil
}

// Wire returns the TCP connection below all layers of TLS.
func (c *Conn) Wire() *rawconn.Conn {
	if raw, isPlain := c.Conn.(*rawconn.Conn); isPlain {
		return raw
	}
	return c.socket
}

// Next waits for data, and returns all complete messages, or the first chunk of one that is longer than the buffer.
// part is true for its later chunks. The bytes are valid until the next call.
func (c *Conn) Next() (b []byte, part bool, err error) {
	if c.buffer != nil && c.from == c.to {
		c.buffer.Release()
		c.buffer = nil
	}
	if c.rest > 0 {
		return c.nextChunk()
	}
	if c.buffer == nil {
		if err := c.await(); err != nil {
			return nil, false, err
		}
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
		n, err := c.fill(c.buffer[c.to:])
		c.to += n
		if n == 0 && err != nil {
			return nil, false, err
		}
	}
}

// fill is Read, but in a bulk transfer it also takes the further TLS records that have arrived.
func (c *Conn) fill(b []byte) (int, error) {
	n, err := c.Read(b)
	if err == nil && c.socket != nil && n >= bulkBytes/2 { // an earlier read may have taken the start of the record
		n += c.socket.ReadArrived(c.Conn, b[n:])
	}
	return n, err
}

// Forward sends b in as few packets as possible, although TLS writes record by record.
func (c *Conn) Forward(b []byte) (int, error) {
	if c.socket != nil {
		c.socket.Announce(len(b))
	}
	return c.Write(b)
}

// await waits for data without holding a buffer, and then fills one. TLS needs somewhere to read to while it waits, and
// then has the rest of the record without another system call.
func (c *Conn) await() (err error) {
	c.from = 0
	if raw, ok := c.Conn.(*rawconn.Conn); ok {
		c.buffer, c.to, err = raw.ReadBuffer()
		return err
	}
	if _, err := io.ReadFull(c.Conn, c.head[:]); err != nil {
		return err
	}
	c.buffer = rawconn.GetBuffer()
	c.to = copy(c.buffer[:], c.head[:])
	return nil
}

// nextChunk returns the next chunk of a long message.
func (c *Conn) nextChunk() ([]byte, bool, error) {
	if c.buffer == nil {
		b := rawconn.GetBuffer()
		n, err := c.fill(b[:min(bufferSize, c.rest)])
		if n == 0 && err != nil {
			b.Release()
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
