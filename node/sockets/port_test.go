// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"

	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// TestPortListensAsTheServer: 127.0.0.2 stands for an address of the network, since a socket for 127.0.0.1 does not hear it.
func TestPortListensAsTheServer(t *testing.T) {
	free, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Skip("this machine has no IPv6:", err)
	}
	number := free.Addr().(*net.TCPAddr).AddrPort().Port()
	_ = free.Close()
	port, err := ListenPort(t.Context(), number)
	if err != nil {
		t.Fatal(err)
	}
	defer port.Close()
	expect := func(when string, want [3]bool) {
		t.Helper()
		for i, host := range []string{"127.0.0.1", "127.0.0.2", "::1"} {
			client, err := net.Dial("tcp", netip.AddrPortFrom(netip.MustParseAddr(host), number).String())
			if errors.Is(err, syscall.ECONNREFUSED) && !want[i] {
				continue
			}
			if err != nil || !want[i] {
				t.Fatalf("%s: a connection to %s gives %v", when, host, err)
			}
			server, err := port.Accept()
			if err != nil {
				t.Fatal(err)
			}
			_, _ = client.Close(), server.Close()
		}
	}
	expect("before the server has answered", [3]bool{true, true, false})
	for list, want := range map[string][3]bool{
		"*": {true, true, true}, "0.0.0.0": {true, true, false}, "::": {false, false, true}, "0.0.0.0, ::": {true, true, true},
		"localhost": {true, false, true}, "10.0.0.2,localhost": {true, true, true}, "127.0.0.1": {true, false, false}, "": {},
	} {
		if err := port.Follow(t.Context(), conf.Listening(map[string]string{"listen_addresses": list})); err != nil {
			t.Fatal(err)
		}
		expect(list, want)
	}
	_ = port.Close()
	if err := port.Follow(t.Context(), conf.Listening(nil)); err != nil {
		t.Fatal(err)
	}
	expect("after it was closed", [3]bool{})
}
