// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/internal/rawconn"
)

// TestConn: whatever the pieces in which the bytes arrive, and however long a message is, none is lost or cut.
func TestConn(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var sent []byte
	var kinds []byte
	for i := range 200 {
		n := rng.IntN(50)
		if i%20 == 0 {
			n = bufferSize - 10 + rng.IntN(20)
		}
		if i%50 == 0 {
			n = 3 * bufferSize
		}
		kind := byte('a' + i%26)
		kinds = append(kinds, kind)
		sent = append(sent, encode(kind, make([]byte, n))...)
	}
	near, far := net.Pipe()
	go func() {
		for b := sent; len(b) > 0; {
			n := min(len(b), 1+rng.IntN(bufferSize*2))
			_, _ = far.Write(b[:n])
			b = b[n:]
		}
		_ = far.Close()
	}()
	c := &Conn{Conn: near}
	var got, received []byte
	for {
		b, part, err := c.Next()
		if err != nil {
			break
		}
		got = append(got, b...)
		if !part {
			eachMessage(b, func(m message) { received = append(received, m.kind) })
		}
	}
	if !bytes.Equal(got, sent) || !bytes.Equal(received, kinds) {
		t.Errorf("%d bytes of %d arrived, and the messages %q", len(got), len(sent), received)
	}
	if c.buffer != nil {
		t.Error("an idle connection holds a buffer")
	}
}

// TestOneWriteIsOneRead: a stopping Postgres sends its confirmations and its FATAL error in one write. If the client got
// the former alone, the statement could not be retried.
func TestOneWriteIsOneRead(t *testing.T) {
	for _, description := range []int{0, 100, 8000} {
		response := slices.Concat(encode('1', nil), encode('2', nil))
		if description > 0 {
			response = append(response, encode('T', make([]byte, description))...)
		}
		response = append(response, parseMessage("FATAL 57P01")...)
		near, far := net.Pipe()
		go func() {
			_, _ = far.Write(response)
			_ = far.Close()
		}()
		s, c := NewSession(), &Conn{Conn: near}
		play(s, "Q begin | > C | > Z T | P - select | B - | D P | E | S")
		var toClient []byte
		for b, _, err := c.Next(); err == nil; b, _, err = c.Next() {
			toClient = append(toClient, s.TrackBackend(b)...)
		}
		if v := s.ServerLost(); v.Again == nil || len(toClient) > 0 {
			t.Errorf("with a description of %d bytes, the client gets %d bytes and %q", description, len(toClient), summarize(v.Tell))
		}
	}
}

// heldConn keeps what is written while held is set.
type heldConn struct {
	net.Conn
	held *bytes.Buffer
}

func (c *heldConn) Write(b []byte) (int, error) {
	if c.held != nil {
		return c.held.Write(b)
	}
	return c.Conn.Write(b)
}

// TestBulkOverTLS: records that have arrived are returned together. Half a record delays nothing, and neither it nor the end is lost.
func TestBulkOverTLS(t *testing.T) {
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	defer ln.Close()
	near, err := net.Dial("tcp", ln.Addr().String())
	must(err)
	defer near.Close()
	far, err := ln.Accept()
	must(err)
	socket, wire, conf := rawconn.New(near.(*net.TCPConn)), &heldConn{Conn: far}, configOf(t, "ours")
	conf.DynamicRecordSizingDisabled = true
	client, server := tls.Client(socket, &tls.Config{InsecureSkipVerify: true}), tls.Server(wire, conf)
	go func() { _ = client.Handshake() }()
	must(server.Handshake())

	wire.held = new(bytes.Buffer)
	row := encode('D', make([]byte, bulkBytes/2))
	for range 3 {
		_, _ = server.Write(row)
	}
	c := &Conn{Conn: client, socket: socket}
	expect := func(rows int) {
		if b, _, err := c.Next(); !bytes.Equal(b, bytes.Repeat(row, rows)) {
			t.Fatalf("got %d bytes for %d rows of %d: %v", len(b), rows, len(row), err)
		}
	}
	_, _ = far.Write(wire.held.Next(wire.held.Len() - 100))
	expect(2)
	_, _ = far.Write(wire.held.Bytes())
	must(far.Close())
	expect(1)
	if _, _, err := c.Next(); !errors.Is(err, io.EOF) {
		t.Errorf("the connection ends with %v", err)
	}
}
