// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"crypto/tls"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/gateway"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// membersOnly fails the test on any member link or message.
type membersOnly struct{ t *testing.T }

func (m membersOnly) LinkUp(transport.LinkUp)             { m.t.Error("a gateway has a member's link") }
func (m membersOnly) LinkDown(transport.LinkDown)         {}
func (m membersOnly) HelloChanged(transport.HelloChanged) {}
func (m membersOnly) Message(transport.Message) {
	m.t.Error("a gateway has sent a message to raft or the agent")
}

// TestGatewayAuthentication: the raft port accepts a gateway only with the gateway key and the gateway protocol. The
// members' secret and the gateway key cannot replace each other.
func TestGatewayAuthentication(t *testing.T) {
	const key, secret = "the gateways' key", "the members' secret"
	stretched := map[string][]byte{}
	for _, s := range []string{key, secret, "another key"} {
		var err error
		if stretched[s], err = certs.Stretch([]byte(s)); err != nil {
			t.Fatal(err)
		}
	}
	identity := func(make func(cluster.NodeName, []byte) (*certs.Identity, error), name cluster.NodeName, from string) *certs.Identity {
		t.Helper()
		id, err := make(name, stretched[from])
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	member := func(name cluster.NodeName, secret []byte) (*certs.Identity, error) {
		return certs.Key{Clean: secret}.Member(name)
	}
	gatewayID := func(name cluster.NodeName, key []byte) (*certs.Identity, error) {
		return certs.Key{Clean: key}.Gateway(name)
	}
	own := identity(member, "a", secret)
	listen := func(key config.Secret) string {
		t.Helper()
		n := &node{opt: Options{Agent: agent.Options{Name: "a"}, Config: config.Config{Secret: secret, GatewayKey: key}}}
		server := nodeSecrets{n}.serverTLS()
		if err := (nodeSecrets{n}).open(); err != nil {
			t.Fatal(err)
		}
		tr, err := transport.New(transport.Options{
			Self: "a", Listen: "127.0.0.1:0", Peers: func() []transport.Peer { return nil }, ServerTLS: server, ClientTLS: own.ClientTLS(""),
			Hello: func() transport.Hello { return transport.Hello{} }, Accept: func(transport.Hello) error { return nil },
			Handler: membersOnly{t}, Logger: slog.New(slog.DiscardHandler),
			Guest: func(_ context.Context, c *tls.Conn) { _, _ = c.Write([]byte("!")) },
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = tr.Close(false) })
		return tr.Addr().String()
	}
	with, without := listen(key), listen("")
	alpn := []string{gateway.Protocol}
	for _, c := range []struct {
		name, address string
		id            *certs.Identity
		protocols     []string
		in            bool
	}{
		{"a gateway", with, identity(gatewayID, "gateway", key), alpn, true},
		{"a gateway that would be a member", with, identity(gatewayID, "b", key), nil, false},
		{"a gateway with another key", with, identity(gatewayID, "gateway", "another key"), alpn, false},
		{"a gateway whose key is the members' secret", with, identity(gatewayID, "gateway", secret), alpn, false},
		{"a gateway that would be a member, and knows their secret as its key", with, identity(gatewayID, "b", secret), nil, false},
		{"a member that would be a gateway", with, identity(member, "b", secret), alpn, false},
		{"a gateway, at a node without a key", without, identity(gatewayID, "gateway", key), alpn, false},
	} {
		conf := c.id.ClientTLS("a")
		conf.NextProtos = c.protocols
		conf.InsecureSkipVerify = true // the node must refuse by itself
		conn, err := tls.Dial("tcp", c.address, conf)
		if err == nil { // a refusal may come after the client's part of the handshake
			_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
			_, err = conn.Read(make([]byte, 1))
			_ = conn.Close()
		}
		refused := err != nil && strings.Contains(err.Error(), "certificate") // any other end comes after it was let in
		if refused == c.in {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}
