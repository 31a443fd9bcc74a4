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
	n := &node{opt: Options{Agent: agent.Options{Name: "a"}}, pg: &fakePG{}}
	if err := n.stateChanged(fsm.Change{State: &cluster.State{}}); err == nil || !strings.Contains(err.Error(), "has no seed") {
		t.Errorf("a node continues without a seed: %v", err)
	}
}

// TestRotatedCredentials: the passwords of format 1 end with the first rotation, and stay known for old data. Gateways
// trust the old CA until Postgres has left it.
func TestRotatedCredentials(t *testing.T) {
	n := &node{opt: Options{Agent: agent.Options{Name: "a"}, Config: config.Config{ReplicationPassword: "mine", CertNames: config.List{"db"}}}}
	st := &cluster.State{Level: cluster.Level, Seed: "format1:aa:bb:cc"}
	seed := strings.Repeat("5e", 32)
	const begin = "BEGIN CERTIFICATE"
	for i, step := range []cluster.RotateKeys{{Next: seed}, {After: 1}} {
		st, _ = cluster.Apply(st, 1, cluster.Command{RotateKeys: &step})
		c, err := n.credentials(st)
		if err != nil {
			t.Fatal(err)
		}
		if len(c.Generations) != 2 || c.Generations[0].Replication != "mine" || c.Generations[1].Replication == "mine" ||
			c.Replication != c.Generations[i].Replication || c.Local != c.Generations[i].Local {
			t.Errorf("step %d has the wrong passwords", i+1)
		}
		if got := strings.Count(string(c.Root), begin); got != 2-i {
			t.Errorf("step %d: %d CAs", i+1, got)
		}
	}
	for step, want := range []int{1, 2, 1} { // 0: the node has just started
		if info, err := n.gatewayCertificate(st, uint64(step)); err != nil || strings.Count(info.CA, begin) != want {
			t.Errorf("Postgres at step %d: gateways get %d CAs, want %d: %v", step, strings.Count(info.CA, begin), want, err)
		}
	}
}
