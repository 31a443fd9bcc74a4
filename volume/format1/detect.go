// SPDX-License-Identifier: Apache-2.0

package format1

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// A cluster that release 950565f has formed may keep settings that are refused elsewhere. So a node has to find out
// whether it belongs to one, before it accepts its configuration. The sign is the seed, the value in raft's state from
// which passwords are derived: that release had none, and a migration adds one of a special form. A node with an empty
// volume asks its peers instead.

// Protocol is the application protocol (ALPN) that only the members of a migrated cluster agree to. Nothing is sent in
// it.
const Protocol = "pgquorum-format1"

// OnVolume reports whether a state directory holds a cluster that release 950565f formed, migrated or not. It only
// reads.
func OnVolume(stateDir string) (found bool, err error) {
	err = editStates(stateDir, func(s *cluster.State) (bool, error) {
		_, migrated := PasswordsOf(s.FirstSeed())
		found = found || migrated || s.Seed == ""
		return false, nil
	})
	return found, err
}

// Announce makes the raft port accept Protocol while the seed is that of a migrated cluster.
func Announce(server *tls.Config, seed func() string) {
	others := server.GetConfigForClient
	server.GetConfigForClient = func(hello *tls.ClientHelloInfo) (conf *tls.Config, err error) {
		if others != nil {
			conf, err = others(hello)
		}
		if _, migrated := PasswordsOf(seed()); migrated && slices.Equal(hello.SupportedProtos, []string{Protocol}) {
			conf = cmp.Or(conf, server).Clone()
			conf.NextProtos = []string{Protocol}
		}
		return conf, err
	}
}

// redialInterval is the pause before a peer is dialled again: it may be starting too.
const redialInterval = 200 * time.Millisecond

// AmongPeers reports whether a peer proves to be a member of a migrated cluster before ctx ends. That is how a node
// with an empty volume finds out.
func AmongPeers(ctx context.Context, peers []config.Peer, client func(cluster.NodeName) *tls.Config) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan bool, len(peers))
	for _, p := range peers {
		go func() { answers <- probePeer(ctx, net.JoinHostPort(p.Host, strconv.Itoa(p.Port)), client(p.Name)) }()
	}
	for range peers {
		if <-answers {
			return true
		}
	}
	return false
}

func probePeer(ctx context.Context, address string, client *tls.Config) bool {
	client.NextProtos = []string{Protocol}
	for {
		if c, err := (&tls.Dialer{Config: client}).DialContext(ctx, "tcp", address); err == nil {
			secure, _ := c.(*tls.Conn)
			agreed := secure.ConnectionState().NegotiatedProtocol == Protocol
			_ = c.Close()
			if agreed {
				return true
			}
		}
		if !poll.Sleep(ctx, redialInterval) {
			return false
		}
	}
}
