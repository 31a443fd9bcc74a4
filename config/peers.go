// SPDX-License-Identifier: Apache-2.0

package config

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// PGQUORUM_PEERS lists all nodes as [name=]host[:port], and is the same on each. From it, every node and gateway must
// derive the same names, because a member is known by its name. A node must also find out which entry is its own. It
// does so by comparing texts, and asks no DNS.

const (
	peersName = "PGQUORUM_PEERS"
	nodeVar   = "PGQUORUM_NODE"
)

var (
	hostRule = regexp.MustCompile(`^[a-z0-9_]([a-z0-9_.-]*[a-z0-9_])?\.?$`)
	// randomHost matches the hostname that Docker gives a container by default: the beginning of its id.
	randomHost = regexp.MustCompile(`^[0-9a-f]{12}$`)
)

// resolvePeers reads the list of members and finds this node in it.
func (p *parser) resolvePeers() {
	if p.parseMembers() {
		p.findSelf()
		p.warnEvenNodeCount()
	}
}

// parseMembers parses PGQUORUM_PEERS and reports whether it is valid.
func (p *parser) parseMembers() bool {
	if p.hasProblem(peersName) {
		return false
	}
	if len(p.cfg.Peers) == 0 {
		p.fail(peersName, "for example pg1,pg2,pg3", "lists no nodes")
		return false
	}
	ok := true
	var entries []string // of the members
	for _, entry := range p.cfg.Peers {
		peer, good := p.parseNamedPeer(entry)
		ok = ok && good
		if good {
			p.cfg.Members, entries = append(p.cfg.Members, peer), append(entries, entry)
		}
	}
	p.cfg.Members = assignNames(p.cfg.Members)
	for j, peer := range p.cfg.Members {
		if i := slices.IndexFunc(p.cfg.Members[:j], func(q Peer) bool { return q.Name == peer.Name }); i >= 0 {
			fix := "name each node once"
			if entries[i] != entries[j] {
				fix += "; if these are two nodes, give them names of their own, as NAME=HOST"
			}
			p.fail(peersName, fix, "lists %s twice (%s and %s)", peer.Name, entries[i], entries[j])
			ok = false
		}
	}
	if n := len(p.cfg.Peers); n > cluster.MaxNodes {
		p.fail(peersName, "", "lists %d nodes; 1 to %d are possible", n, cluster.MaxNodes)
		ok = false
	}
	return ok
}

// parseNamedPeer reads [name=]host[:port].
func (p *parser) parseNamedPeer(entry string) (Peer, bool) {
	name, address, found := strings.Cut(entry, "=")
	if !found {
		return p.parsePeer(entry)
	}
	peer, ok := p.parsePeer(address)
	peer.Name = cluster.NameOf(name)
	if ok && !peer.Name.Valid() {
		p.fail(peersName, "", "%q: a node's name %s", entry, cluster.NodeNameRule)
		return Peer{}, false
	}
	return peer, ok
}

// parsePeer parses host[:port]. A name derived from a host name depends on the other peers: see assignNames.
func (p *parser) parsePeer(entry string) (Peer, bool) {
	host, port := strings.ToLower(entry), p.cfg.RaftPort
	if addr, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil && addr.Is6() {
		host = strings.Trim(host, "[]")
	} else if bare, digits, found := strings.CutLast(host, ":"); found {
		n, err := strconv.Atoi(digits)
		if err != nil || n < 1 || n > 65535 {
			p.fail(peersName, "", "%q has no port between 1 and 65535 after the colon", entry)
			return Peer{}, false
		}
		host, port = strings.Trim(bare, "[]"), n
	}
	addr, err := netip.ParseAddr(host)
	isAddr := err == nil
	switch {
	case host == "localhost" || strings.HasPrefix(host, "localhost.") || (isAddr && (addr.IsLoopback() || addr.IsUnspecified())):
		p.fail(peersName, "use names under which the nodes reach each other, such as the hostnames of the containers",
			"%q means another machine on every node", entry)
		return Peer{}, false
	case isAddr:
		return Peer{Name: addressName(addr), Host: host, Port: port}, true
	case !hostRule.MatchString(host):
		p.fail(peersName, "", "%q is not host or host:port", entry)
		return Peer{}, false
	}
	host = strings.TrimSuffix(host, ".")
	badLabel := func(label string) bool {
		return label == "" || len(label) > maxLabelLength || strings.Trim(label, "-") != label
	}
	if slices.ContainsFunc(strings.Split(host, "."), badLabel) || !cluster.NameOf(firstLabel(host)).Valid() {
		p.fail(peersName, "use another name, such as a network alias of the container",
			"%q cannot be looked up: each part of a host name has 1 to %d characters, and no dash at either end", entry, maxLabelLength)
		return Peer{}, false
	}
	if strings.Trim(host, "0123456789.") == "" {
		p.warn("PGQUORUM_PEERS: %s is not an IP address, and an all-numeric host name is not looked up in DNS: add a letter to it", host)
	}
	return Peer{Host: host, Port: port}, true
}

// maxLabelLength is the limit of a label in DNS, and of a node's name.
const maxLabelLength = 63

// assignNames names each peer that has no name after the first label of its host, or after the whole host if two labels
// collide, as in db.site1 and db.site2. A host and its own short form get the same name, so that they are reported as a
// duplicate.
func assignNames(peers []Peer) []Peer {
	out := slices.Clone(peers)
	for i, p := range peers {
		if p.Name != "" {
			continue
		}
		label := firstLabel(p.Host)
		out[i].Name = cluster.NameOf(label)
		if slices.ContainsFunc(peers, func(q Peer) bool {
			return q.Name == "" && firstLabel(q.Host) == label && !strings.HasPrefix(q.Host+".", p.Host+".") && !strings.HasPrefix(p.Host, q.Host+".")
		}) {
			out[i].Name = nameFromFullHost(p.Host)
		}
	}
	return out
}

// nameFromFullHost derives a node name from all labels of a host. A checksum replaces what exceeds maxLabelLength.
func nameFromFullHost(host string) cluster.NodeName {
	name := cluster.NameOf(strings.ReplaceAll(host, ".", "-"))
	if len(name) <= maxLabelLength {
		return name
	}
	return cluster.NodeName(fmt.Sprintf("%.54s-%08x", name, crc32.ChecksumIEEE([]byte(host))))
}

func firstLabel(host string) string {
	label, _, _ := strings.Cut(strings.ToLower(host), ".")
	return label
}

// addressName makes a node name from an address, for lists that have no names.
func addressName(addr netip.Addr) cluster.NodeName {
	name := strings.NewReplacer(".", "-", ":", "-").Replace(addr.WithZone("").StringExpanded())
	return cluster.NodeName(name)
}

// findSelf finds this node in the list, by PGQUORUM_NODE or else the hostname. It tries the entry of that name, then
// the only entry whose host is a longer or shorter form of it, and without PGQUORUM_NODE the one whose host is
// PGQUORUM_ADVERTISE.
func (p *parser) findSelf() {
	given := p.cfg.Node != ""
	host := strings.TrimSuffix(strings.ToLower(cmp.Or(p.cfg.Node, p.hostname)), ".")
	name := cluster.NameOf(firstLabel(host))
	if addr, err := netip.ParseAddr(host); err == nil && given {
		name = addressName(addr)
	}
	i := slices.IndexFunc(p.cfg.Members, func(q Peer) bool { return q.Name == name })
	if i < 0 {
		i = p.onlyMember(func(q Peer) bool {
			return strings.HasPrefix(q.Host+".", host+".") || strings.HasPrefix(host, q.Host+".")
		})
	}
	if i < 0 && !given && p.cfg.Advertise != "" {
		i = slices.IndexFunc(p.cfg.Members, func(q Peer) bool { return strings.EqualFold(q.Host, p.cfg.Advertise) })
	}
	list := strings.Join(p.cfg.Peers, ", ")
	switch {
	case i < 0 && !given && randomHost.MatchString(p.hostname):
		p.fail(nodeVar, "set hostname: in the compose file (docker run --hostname), or PGQUORUM_NODE, to one of: "+list,
			"is not set, and the hostname %s is a random one that Docker generated", p.hostname)
		return
	case i < 0 && !given:
		p.fail(nodeVar, "set hostname: (docker run --hostname) or PGQUORUM_NODE to this node's name in the list, or add it",
			"is not set, and the hostname %s is not in PGQUORUM_PEERS (%s)", p.hostname, list)
		return
	case i < 0 && !name.Valid():
		p.fail(nodeVar, "", "%s", cluster.NodeNameRule)
		return
	case i < 0:
		p.fail(nodeVar, "set it to this node's name in the list, or add it there", "is not in PGQUORUM_PEERS (%s)", list)
		return
	}
	p.cfg.Self = p.cfg.Members[i]
	p.cfg.Node = string(p.cfg.Self.Name)
	if p.cfg.Advertise == "" {
		p.cfg.Advertise = p.cfg.Self.Host
	}
	if p.values["PGQUORUM_RAFT_PORT"] == "" {
		p.cfg.RaftPort = p.cfg.Self.Port
	}
}

// onlyMember returns the index of the only member that matches, or -1.
func (p *parser) onlyMember(match func(Peer) bool) int {
	i := slices.IndexFunc(p.cfg.Members, match)
	if i >= 0 && slices.ContainsFunc(p.cfg.Members[i+1:], match) {
		return -1
	}
	return i
}

func (p *parser) warnEvenNodeCount() {
	switch n := len(p.cfg.Members); {
	case n == 2:
		p.warn("PGQUORUM_PEERS lists 2 nodes: the loss of either stops writes; use 3, one of which may be a witness (PGQUORUM_ROLE)")
	case n%2 == 0:
		p.warn("PGQUORUM_PEERS lists %d nodes: they survive no more losses than %d would", n, n-1)
	}
}
