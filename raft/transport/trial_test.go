// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"crypto/tls"
	"net"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/tools/needs"
)

func TestTryLink(t *testing.T) {
	needs.Declare(t, needs.Native)
	ca := testAuthority(t)
	for _, protocols := range [][]string{{TrialProtocol}, nil} { // nil: an older version
		a := startNode(t, ca, "a", nil)
		b := startNode(t, ca, "b", func(o *Options) { o.ServerTLS.NextProtos = protocols })
		a.setPeers(b.peer("b"))
		await(t, a.inbox, "a link", func(LinkUp) bool { return true })
		l, err := a.TryLink(t.Context(), b.hello.Node)
		if measured := err == nil && l.Bytes >= cluster.LinkTrialBytes; measured != (protocols != nil) {
			t.Errorf("%v: %+v, %v", protocols, l, err)
		}
		if lossy := a.CheckPaths(t.Context()); len(lossy) > 0 {
			t.Errorf("%v: packets to %v are lost", protocols, lossy)
		}
	}
}

// TestStarvedPeerIsNoSlowLink: a peer that does not read holds a trial up, but the network is not blamed.
func TestStarvedPeerIsNoSlowLink(t *testing.T) {
	needs.Declare(t, needs.Native)
	ca := testAuthority(t)
	conf, _ := ca.configs("b")
	conf.NextProtos = []string{TrialProtocol}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		if c, err := ln.Accept(); err == nil {
			context.AfterFunc(t.Context(), func() { c.Close() })
			tls.Server(c, conf).Handshake()
		}
	}()
	r := startNode(t, ca, "a", nil).runTrial(t.Context(), "b", ln.Addr().String(), 64<<20)
	if !r.began || r.err == nil || r.busy() >= cluster.LinkTrialTime/2 || r.losesLargePackets() {
		t.Errorf("busy for %s: %+v", r.busy(), r)
	}
}
