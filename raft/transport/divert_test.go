// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"io"
	"net"
	"testing"
	"time"
)

func TestDivert(t *testing.T) {
	auth := testAuthority(t)
	a := startNode(t, auth, "pg1", func(o *Options) {
		o.Divert = map[byte]func(*net.TCPConn){'T': func(c *net.TCPConn) { _, _ = io.CopyN(c, c, 4) }}
	})
	c, err := net.Dial("tcp", a.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	_, _ = c.Write([]byte("Techo"))
	if got, err := io.ReadAll(c); string(got) != "echo" || err != nil || a.Refused() != 0 {
		t.Errorf("a diverted connection gets %q, %v, and %d are refused", got, err, a.Refused())
	}
	b := startNode(t, auth, "pg2", nil)
	b.setPeers(a.peer("pg1"))
	await(t, a.inbox, "a link to the same port", up("pg2", false))
}
