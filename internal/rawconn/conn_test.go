// SPDX-License-Identifier: Apache-2.0

package rawconn

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"
)

func pair(t *testing.T) (near, far *Conn) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	dialled, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = dialled.Close(), accepted.Close() })
	return New(dialled.(*net.TCPConn)), New(accepted.(*net.TCPConn))
}

// TestWritesStayWhole: writes that are longer than the socket's buffer arrive complete, and are not mixed.
func TestWritesStayWhole(t *testing.T) {
	const size = 4 << 20
	near, far := pair(t)
	_ = near.SetWriteBuffer(256 << 10)
	var writers sync.WaitGroup
	for _, letter := range []byte("ab") {
		writers.Go(func() {
			if n, err := near.Write(bytes.Repeat([]byte{letter}, size)); n != size || err != nil {
				t.Errorf("wrote %d bytes: %v", n, err)
			}
		})
	}
	go func() { writers.Wait(); _ = near.Close() }()
	got, err := io.ReadAll(far)
	if err != nil || len(got) != 2*size || bytes.Count(got[:size], got[:1]) != size || bytes.Count(got[size:], got[:1]) != 0 {
		t.Errorf("%d bytes arrived, or they are mixed (%v)", len(got), err)
	}
}

// TestErrors: callers tell the ends of a connection apart.
func TestErrors(t *testing.T) {
	for want, end := range map[error]func(near, far *Conn){
		io.EOF:                 func(_, far *Conn) { _ = far.Close() },
		syscall.ECONNRESET:     func(_, far *Conn) { _, _ = far.SetLinger(0), far.Close() },
		net.ErrClosed:          func(near, _ *Conn) { _ = near.Close() },
		os.ErrDeadlineExceeded: func(near, _ *Conn) { _ = near.SetDeadline(time.Now()) },
	} {
		near, far := pair(t)
		go end(near, far)
		if b, n, err := near.ReadBuffer(); b != nil || n != 0 || !errors.Is(err, want) {
			t.Errorf("read %d bytes and %v, want %v; holds a buffer: %t", n, err, want, b != nil)
		}
		if _, err := near.Write(make([]byte, 32<<20)); err == nil {
			t.Errorf("a write succeeds after %v", want)
		}
	}
}

func TestNoAllocation(t *testing.T) {
	near, far := pair(t)
	b := []byte("ping")
	if n := testing.AllocsPerRun(100, func() {
		_, _ = near.Write(b)
		got, n, err := far.ReadBuffer()
		if err != nil {
			t.Fatal(err)
		}
		_, _ = far.Write(got[:n])
		got.Release()
		if _, err := io.ReadFull(near, b); err != nil || string(b) != "ping" {
			t.Fatal(string(b), err)
		}
	}); n > 0 {
		t.Errorf("%v allocations for a round trip", n)
	}
}

// TestAnnouncedWritesAreGathered: they are sent with the last one, or when a buffer is full.
func TestAnnouncedWritesAreGathered(t *testing.T) {
	for size, want := range map[int]string{1: "-ab", BufferSize: "a-b"} {
		near, far := pair(t)
		go func() {
			near.Announce(size + 1)
			_, _ = near.Write(bytes.Repeat([]byte("a"), size))
			_, _ = near.TCPConn.Write([]byte("-")) // overtakes what is held
			_, _ = near.Write([]byte("bb"))
			_ = near.Close()
		}()
		got, err := io.ReadAll(far)
		if order := slices.Compact(got); len(got) != size+3 || string(order) != want {
			t.Errorf("after a write of %d bytes, %d arrive in the order %q: %v", size, len(got), order, err)
		}
	}
}
