// SPDX-License-Identifier: Apache-2.0

package node

import (
	"net"
	"path/filepath"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// Members are known by name, and a name may stop resolving to the right address, as when a machine has moved. So a node
// remembers in its address book where it last reached each peer, and tells the others. The transport tries these
// addresses, and then the hints of this file, when the configured one fails (PROTOCOL 9.16).

// addressHints returns where a node may be, by what it announces, where it dials from, and where other peers have reached it.
//
// Its own hints end with its link. They are thus tried only if its configured address fails while it runs, and a machine with
// several networks is not reached on the wrong one just because it started between two dials.
func addressHints(up []transport.LinkInfo, name cluster.NodeName) []string {
	var own, hearsay []string
	for _, l := range slices.Backward(up) {
		if _, port, err := net.SplitHostPort(l.Peer.Address); err == nil && l.Peer.Name == name && !l.Dialled {
			source, _, _ := net.SplitHostPort(l.RemoteAddress)
			own = append(own, l.Peer.Address, net.JoinHostPort(source, port))
		}
		if address := l.Peer.Reached[name]; address != "" {
			hearsay = append(hearsay, address)
		}
	}
	return append(own, hearsay...)
}

func (k *links) openBook() {
	var hosts []string
	for _, p := range k.n.opt.Config.Members {
		if p.Name != k.n.opt.Agent.Name { // Docker writes the container's own, changing address into /etc/hosts
			hosts = append(hosts, p.Host)
		}
	}
	k.book.Open(filepath.Join(k.n.opt.Postgres.StateDir, "addresses.json"), hosts, k.n.log)
	k.machines.open(filepath.Join(k.n.opt.Postgres.StateDir, "machines.json"))
}

// otherAddresses is called by the transport (PROTOCOL 9.16).
func (k *links) otherAddresses(name cluster.NodeName) (last string, hints []string) {
	if tr := k.n.tr.Load(); tr != nil {
		hints = addressHints(tr.Links(), name)
	}
	return k.book.All()[name], hints
}

// remember records where a dial has reached a node, and tells the other nodes.
func (k *links) remember(name cluster.NodeName, address string) {
	if former, tr := k.book.Set(name, address), k.n.tr.Load(); former != address && tr != nil {
		tr.RefreshHello()
	}
}

// expectedNames returns the members, and the added nodes that some peer has reached. Such a newcomer may not know the raft
// leader, which has to hear from it.
func (k *links) expectedNames(s *cluster.State) (names []cluster.NodeName) {
	if s == nil {
		return nil
	}
	for _, m := range s.Members {
		names = append(names, m.Name)
	}
	for _, added := range s.Names {
		// Names are those of `pgquorum member add` and `remove`. Out marks a removed one.
		if _, hints := k.otherAddresses(added.Name); !added.Out && len(hints) > 0 {
			names = append(names, added.Name)
		}
	}
	return names
}
