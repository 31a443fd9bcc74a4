// SPDX-License-Identifier: Apache-2.0

package lookup

import (
	"bytes"
	"context"
	"net"
	"testing"
	"time"
)

// useSlowResolver has every name lead to 127.0.0.1, after a delay.
func useSlowResolver(t *testing.T, delay time.Duration) {
	server, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	before := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = before; _ = server.Close() })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return net.DialUDP("udp", nil, server.LocalAddr().(*net.UDPAddr)) // Dial would read DefaultResolver, perhaps after the test
	}}
	go func() {
		for {
			b := make([]byte, 600)
			_, from, err := server.ReadFrom(b)
			if err != nil {
				return
			}
			const header, typeA = 12, 1
			nameEnd := header + bytes.IndexByte(b[header:], 0)
			answer := b[:nameEnd+5]                          // it begins with the question
			answer[2], answer[3], answer[11] = 0x81, 0x80, 0 // no error, and no additional records
			if b[nameEnd+2] == typeA {
				answer[7] = 1
				answer = append(answer, 0xc0, header, 0, typeA, 0, 1, 0, 0, 0, 9, 0, 4, 127, 0, 0, 1)
			}
			time.AfterFunc(delay, func() { _, _ = server.WriteTo(answer, from) })
		}
	}()
}

func TestSlowNameServer(t *testing.T) {
	const limit = 100 * time.Millisecond
	useSlowResolver(t, 5*limit)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	var d Dialer
	for tries := 0; ; tries++ {
		c, err := d.Dial(t.Context(), "node.example.:"+port, limit)
		if err == nil {
			_ = c.Close()
			return
		}
		if tries == 200 {
			t.Fatal(err)
		}
	}
}
