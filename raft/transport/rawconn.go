// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"net"
	"sync"

	"github.com/pgquorum/pgquorum/internal/rawconn"
)

// errRecordingConn is the TCP connection below TLS. It records the first read error from the kernel. crypto/tls reports
// io.EOF both for an orderly close and for a socket that the peer's kernel has closed, and only the latter can mean
// that the peer is dead.
type errRecordingConn struct {
	*rawconn.Conn

	mu  sync.Mutex
	err error
}

func newErrRecordingConn(c *net.TCPConn) *errRecordingConn {
	return &errRecordingConn{Conn: rawconn.New(c)}
}

func (w *errRecordingConn) Read(b []byte) (int, error) {
	n, err := w.Conn.Read(b)
	if err != nil {
		w.mu.Lock()
		if w.err == nil {
			w.err = err
		}
		w.mu.Unlock()
	}
	return n, err
}

func (w *errRecordingConn) firstReadErr() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}
