// SPDX-License-Identifier: Apache-2.0

package node

import (
	"cmp"
	"context"
	"crypto/tls"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/volume/format1"
)

// "Format 1" is the state that the first release wrote. It has no seed, the replicated secret from which later releases
// derive passwords and certificates. Such a volume gets one before raft starts, and its roles keep their passwords.

// migrateFormat1 opens a volume of release 950565f (PROTOCOL 2.5.f). That release read the secret byte for byte.
func (n *node) migrateFormat1() error {
	c := &n.opt.Config
	migrated, err := format1.Migrate(n.opt.Postgres.StateDir,
		c.Verbatim.Secret.Reveal(), c.Secret.Reveal(), c.Verbatim.SecretAlso.Reveal(), c.SecretAlso.Reveal())
	if migrated {
		n.log.Info("the state of format 1 is migrated")
	}
	return err
}

// format1Passwords are those that the roles of a migrated cluster already have. They apply until its first key rotation.
func (n *node) format1Passwords(k cluster.KeySeed) (p pgctl.Passwords, migrated bool) {
	old, migrated := format1.PasswordsOf(k.Seed)
	replication := cmp.Or(n.opt.Config.ReplicationPassword.Reveal(), old.Replication)
	return pgctl.Passwords{Generation: k.Generation, Replication: pgctl.Secret(replication), Local: pgctl.Secret(old.Local)}, migrated
}

// announceFormat1 lets a node with an empty volume find out whether this cluster was migrated. It returns the handler
// for connections that are not links.
func (n *node) announceFormat1(server *tls.Config) func(context.Context, *tls.Conn) {
	format1.Announce(server, func() string {
		if s := n.fsm.State(); s != nil {
			return s.FirstSeed()
		}
		return ""
	})
	return func(ctx context.Context, c *tls.Conn) {
		if c.ConnectionState().NegotiatedProtocol != format1.Protocol { // the handshake itself was the answer
			n.serveNonLink(ctx, c)
		}
	}
}
