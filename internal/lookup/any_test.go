// SPDX-License-Identifier: Apache-2.0

package lookup

import (
	"errors"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestDialAny(t *testing.T) {
	listen := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		return l
	}
	peer, stranger, gone := listen().Addr().String(), listen().Addr().String(), listen()
	closed := gone.Addr().String()
	_ = gone.Close()
	named := strings.Replace(stranger, "127.0.0.1", "node.example.", 1)
	errStranger := errors.New("another node")
	for _, c := range []struct {
		name    string
		dns     time.Duration
		groups  [][]string
		offered []string
		err     error
	}{
		{"the first one works", 0, [][]string{{peer}, {stranger}}, []string{peer}, nil},
		{"stale addresses", 0, [][]string{{closed, stranger}, {peer}}, []string{stranger, peer}, nil},
		{"the error is the first one's", 0, [][]string{{closed, stranger}}, []string{stranger}, syscall.ECONNREFUSED},
		{"one address by two names", 3 * headStart, [][]string{{named, stranger}, {named}}, []string{stranger}, errStranger},
		{"a later group waits", 3 * headStart, [][]string{{named}, {peer}}, []string{stranger, peer}, nil},
		{"silent DNS is not awaited", time.Hour, [][]string{{named, peer}}, []string{peer}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			useSlowResolver(t, c.dns)
			var offered []string
			err := new(Dialer).DialAny(t.Context(), c.groups, time.Hour, func(conn net.Conn) error {
				defer conn.Close()
				if offered = append(offered, conn.RemoteAddr().String()); conn.RemoteAddr().String() != peer {
					return errStranger
				}
				return nil
			})
			if !errors.Is(err, c.err) || !slices.Equal(offered, c.offered) {
				t.Errorf("it connected to %v, and returned %v", offered, err)
			}
		})
	}
}
