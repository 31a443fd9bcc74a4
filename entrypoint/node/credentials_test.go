// SPDX-License-Identifier: Apache-2.0

package node

import (
	"crypto/tls"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/raft/fsm"
)

// TestNamesInTheCertificate: a client that verifies the server reaches it by the node's name, or through a gateway.
func TestNamesInTheCertificate(t *testing.T) {
	n := &node{opt: Options{Agent: agent.Options{Name: "pg1"}, Config: config.Config{
		CertNames: config.List{"db", "192.0.2.7"}, Members: []config.Peer{{Name: "pg1", Host: "pg1.example.com"}, {Name: "pg2", Host: "pg2"}},
	}}}
	have, err := n.credentials(&cluster.State{Seed: "seed"})
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(have.Cert, have.Key)
	if err != nil {
		t.Fatal(err)
	}
	for name, valid := range map[string]bool{"pg1": true, "pg1.example.com": true, "db": true, "192.0.2.7": true, "pg2": false} {
		if err := pair.Leaf.VerifyHostname(name); (err == nil) != valid {
			t.Errorf("%s: %v, want valid %t", name, err, valid)
		}
	}
}

// TestNoSeed: a cluster without a seed would have passwords that everybody can derive.
func TestNoSeed(t *testing.T) {
	n := &node{opt: Options{Agent: agent.Options{Name: "a"}}, pg: splitByJob(&fakePG{})}
	if err := n.stateChanged(fsm.Change{State: &cluster.State{}}); err == nil || !strings.Contains(err.Error(), "has no seed") {
		t.Errorf("a node continues without a seed: %v", err)
	}
}
