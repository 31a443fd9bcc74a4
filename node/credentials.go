// SPDX-License-Identifier: Apache-2.0

package node

import (
	"crypto/tls"
	"errors"
	"slices"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/raft/fsm"
)

// The passwords of pgquorum's own roles and the certificates of Postgres are stored nowhere else: each node derives them
// from a secret seed in the replicated state. A rotation of the keys replaces the seed, and begins a new "generation".
// Passwords change through WAL, so a standby's data may still have those of an earlier one (PROTOCOL 9.12, 9.14).

// applyCredentials gives Postgres the credentials of a new state. It runs on raft's goroutine, so it leaves
// all I/O to refreshKeys.
func (n *node) applyCredentials(c fsm.Change) error {
	if c.Old != nil && c.Old.KeyStep() == c.State.KeyStep() { // a rotation has two steps, and none was taken
		return nil
	}
	credentials, err := n.credentials(c.State)
	if err != nil {
		return err
	}
	n.pg.SetCredentials(credentials)
	return nil
}

// credentials derives the passwords and certificates of Postgres from the cluster's seed.
func (n *node) credentials(s *cluster.State) (pgctl.Credentials, error) {
	if s.Seed == "" {
		// migrateFormat1 adds one to old states.
		return pgctl.Credentials{}, errors.New("the replicated state has no seed" + damagedFix)
	}
	current := s.CurrentSeed()
	files, err := certs.PostgresOf(current, n.certificateNames()...)
	if err != nil {
		return pgctl.Credentials{}, err
	}
	c := pgctl.Credentials{Cert: files.Cert, Key: files.Key}
	for _, seed := range s.Seeds(0) {
		p, err := n.passwords(seed)
		if err != nil {
			return pgctl.Credentials{}, err
		}
		c.Generations = append(c.Generations, p)
		if seed == current {
			c.Replication, c.Local = p.Replication, p.Local
		}
	}
	c.Root, err = certs.PostgresCAs(s.Seeds(current.Generation))
	return c, err
}

// passwords derives the passwords of our roles in one generation.
func (n *node) passwords(k cluster.KeySeed) (pgctl.Passwords, error) {
	if p, migrated := n.format1Passwords(k); migrated { // a cluster of the first release keeps its passwords
		return p, nil
	}
	replication, err := certs.Password([]byte(k.Seed), "replication")
	if err != nil {
		return pgctl.Passwords{}, err
	}
	local, err := certs.Password([]byte(k.Seed), "local")
	return pgctl.Passwords{Generation: k.Generation, Replication: pgctl.Secret(replication), Local: pgctl.Secret(local)}, err
}

// httpTLS returns the TLS configuration of the HTTP API. Its certificate has the same CA as that of Postgres, so
// `pgquorum ca` verifies both.
func (n *node) httpTLS() *tls.Config {
	var mu sync.Mutex
	var seed string
	var cert *tls.Certificate
	return &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		mu.Lock()
		defer mu.Unlock()
		st := n.keyState() // raft's state, or a standby cluster's stand-in with only a seed
		switch {
		case st == nil || st.Seed == "":
			return nil, errors.New("the cluster is not formed yet")
		case st.Seed == seed:
			return cert, nil
		}
		files, err := certs.PostgresOf(st.CurrentSeed(), n.certificateNames()...)
		if err != nil {
			return nil, err
		}
		fresh, err := tls.X509KeyPair(files.Cert, files.Key)
		if err != nil {
			return nil, err
		}
		seed, cert = st.Seed, &fresh
		return cert, nil
	}}
}

// certificateNames lists the names under which clients reach this node's Postgres, directly or through a gateway.
func (n *node) certificateNames() []string {
	names := slices.Concat([]string{string(n.opt.Agent.Name)}, loopbackNames, n.opt.Config.CertNames)
	for _, p := range n.opt.Config.Members {
		if p.Name == n.opt.Agent.Name && !slices.Contains(names, p.Host) {
			names = append(names, p.Host)
		}
	}
	return names
}

// caCertificate returns the certificate with which clients verify Postgres, or nil before bootstrap. During a
// rotation the next one follows it.
func (n *node) caCertificate() []byte {
	if s := n.keyState(); s != nil {
		if c, err := n.credentials(s); err == nil {
			return c.Root
		}
	}
	return nil
}

// admitMembers adds the members' addresses to pg_hba.conf, long before a failover needs them. After a failure,
// checkAttach tries again.
func (n *node) admitMembers() {
	if err := n.pg.AdmitMembers(); err != nil {
		n.log.Warn("could not add a member's address to pg_hba.conf", "err", err)
	}
}

// loopbackNames are in the certificates of nodes and gateways alike: a client of a published read port may get either.
var loopbackNames = []string{"localhost", "127.0.0.1", "::1"}
