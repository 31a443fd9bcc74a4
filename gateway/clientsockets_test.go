// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"io"
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// inKernel returns the settings that a socket really has.
func (s *clientSocket) inKernel() (has clientauth.TCPSettings) {
	s.control(func(fd int) {
		has.KeepaliveIdleS, _ = unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE)
		has.KeepaliveIntervalS, _ = unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL)
		has.KeepaliveCount, _ = unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPCNT)
		has.UserTimeoutMS, _ = unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
	})
	return has
}

// watchedSocket returns both ends of a connection. The gateway's is in clientSockets that run.
func watchedSocket(t *testing.T) (*clientSockets, *clientSocket, net.Conn) {
	ln := listen(t)
	client, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close(); accepted.Close(); ln.Close() })
	sockets := newClientSockets()
	go sockets.run(t.Context())
	return sockets, sockets.add(accepted.(*net.TCPConn)), client
}

func awaitSettings(t *testing.T, s *clientSocket, want clientauth.TCPSettings) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	err := poll.Until(ctx, retryDelay, func() (bool, error) { return s.inKernel() == want, nil })
	if err != nil {
		t.Fatalf("the socket has %+v; want %+v", s.inKernel(), want)
	}
}

// TestClientsGetPrimarysTimeouts: also those that are connected already (PROTOCOL 16.34).
func TestClientsGetPrimarysTimeouts(t *testing.T) {
	sockets, s, _ := watchedSocket(t)
	own := clientauth.TCPSettings{KeepaliveIdleS: 30, KeepaliveIntervalS: 10, KeepaliveCount: 3}
	ofStandby := clientauth.TCPSettings{KeepaliveIdleS: 9, KeepaliveIntervalS: 8, KeepaliveCount: 7, UserTimeoutMS: 60_000}
	ofPrimary := clientauth.TCPSettings{KeepaliveIdleS: 5, KeepaliveIntervalS: 4, KeepaliveCount: 2, UserTimeoutMS: 15_000}
	primary := view.Service{Writes: true}
	for _, c := range []struct {
		update NodeUpdate
		want   clientauth.TCPSettings
	}{
		{NodeUpdate{Service: primary}, own},
		{NodeUpdate{ClientTCP: &ofStandby}, ofStandby},
		{NodeUpdate{Service: primary, ClientTCP: &ofPrimary}, ofPrimary},
		{NodeUpdate{ClientTCP: &ofStandby}, ofPrimary},
		{NodeUpdate{Service: primary, ClientTCP: &clientauth.TCPSettings{}}, own},
	} {
		sockets.learn(c.update)
		awaitSettings(t, s, c.want)
		newcomer := sockets.add(s.conn)
		if newcomer.inKernel() != c.want {
			t.Errorf("a new client has %+v; want %+v", newcomer.inKernel(), c.want)
		}
		sockets.remove(newcomer)
	}
}

// TestPausedReaderIsLeftToPostgres: it may have set tcp_user_timeout=0.
func TestPausedReaderIsLeftToPostgres(t *testing.T) {
	sockets, s, client := watchedSocket(t)
	settings := clientauth.TCPSettings{KeepaliveIdleS: 5, KeepaliveIntervalS: 4, KeepaliveCount: 2, UserTimeoutMS: 4000}
	sockets.learn(NodeUpdate{ClientTCP: &settings})
	awaitSettings(t, s, settings)

	const result = 64 << 20 // more than the buffers hold
	go s.conn.Write(make([]byte, result))
	paused := settings
	paused.UserTimeoutMS = 0
	awaitSettings(t, s, paused)

	_, err := io.CopyN(io.Discard, client, result)
	if err != nil {
		t.Fatal(err)
	}
	awaitSettings(t, s, settings)
}

func TestVanishedClientHasNotPaused(t *testing.T) {
	for name, tcp := range map[string]unix.TCPInfo{
		"idle":                     {Probes: 1, Snd_wnd: 65536},
		"before a short answer":    {Unacked: 1, Snd_wnd: 65536},
		"in a long answer":         {Unacked: 10, Notsent_bytes: 1 << 20, Snd_wnd: 65536},
		"after it paused, earlier": {Notsent_bytes: 1 << 20, Probes: 2},
	} {
		if hasPausedReading(tcp) {
			t.Errorf("a client that has vanished %s keeps its locks", name)
		}
	}
}
