// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"net/netip"
	"slices"
)

// Postgres sees all clients of a proxy at the proxy's address. A trust rule that was meant for that address alone, such
// as one for 127.0.0.1, would then let everybody in without a password. This file finds such rules. It also has the
// matching of addresses, databases and users that the other analyses of pg_hba.conf share. That works without a
// catalog, so a match can be yes, no or maybe.

// RemoteClient is the origin of a TCP connection to Postgres.
type RemoteClient struct {
	Addr  netip.Addr
	Own   []netip.Prefix         // the addresses of the server's host, with their networks
	Named func(host string) bool // whether Addr has this DNS name, or this suffix if it begins with a dot
}

// FindTrustRule returns a trust rule that admits this client but not every address, or "" if there is none. A proxy at
// such an address would extend the trust to all of its own clients (PROTOCOL 16.9).
//
// Any role and database counts, and they are compared only by how the rules spell them. When in doubt, it reports the
// rule.
func FindTrustRule(rules []HBARule, v RemoteClient) string {
	var databases, users []hbaEntry // those that need a password elsewhere, although "all" may trust them here
	for _, r := range rules {
		if r.method != "trust" {
			databases, users = append(databases, r.databases...), append(users, r.users...)
		}
	}
	for i, r := range rules {
		if r.method != "trust" || !r.matchesAddress(v) {
			continue
		}
		for _, db := range slices.Concat(r.databases, databases) {
			// The rule is at fault if it decides some request that would not be trusted from every address.
			for _, user := range slices.Concat(r.users, users) {
				for _, kind := range []encryption{plain, tls, gss} {
					a := access{db, user, kind}
					if r.kinds&kind != 0 && firstMatch(rules, v, a) == i && !trustsAll(rules, v.Addr, a) {
						return r.text
					}
				}
			}
		}
	}
	return ""
}

// TrustsNetwork reports whether a rule lets clients in without a password that do not come from the loopback address.
func (r HBARule) TrustsNetwork() bool {
	const loopbackBits = 8 // of 127.0.0.0/8
	isLoopbackNet := r.net.Addr().IsLoopback() && r.net.Bits() >= loopbackBits && !r.mask.IsValid()
	if r.net.Addr().Is6() {
		isLoopbackNet = isLoopbackNet && r.net.IsSingleIP()
	}
	return r.trusts() && !isLoopbackNet && r.host != "localhost"
}

// access is a connection request.
type access struct {
	database, user hbaEntry
	kind           encryption
}

// firstMatch returns the index of the rule that decides a request. A rule that only may match, such as one with a host
// name, does not count as keeping the client out.
func firstMatch(rules []HBARule, v RemoteClient, a access) int {
	return slices.IndexFunc(rules, func(r HBARule) bool {
		return r.matchesAccess(a) == yes && (r.method == "trust" || !r.byName()) && r.matchesAddress(v)
	})
}

func (r HBARule) byName() bool {
	return r.host != "" && (r.quoted || (r.host != "samehost" && r.host != "samenet"))
}

// trustsAll reports whether a trust rule for all addresses applies, with no earlier rule that might restrict it.
func trustsAll(rules []HBARule, family netip.Addr, a access) bool {
	for _, r := range rules {
		switch about := r.matchesAccess(a); {
		case about != no && r.method != "trust":
			return false
		case about == yes && r.matchesAllAddresses(family):
			return true
		}
	}
	return false
}

// matchesAllAddresses reports whether a rule is for all addresses of a family.
func (r HBARule) matchesAllAddresses(family netip.Addr) bool {
	return r.all || (r.net.IsValid() && r.net.Bits() == 0 && r.net.Addr().Is4() == family.Is4())
}

// matchesAddress reports whether a rule matches the client's address.
func (r HBARule) matchesAddress(v RemoteClient) bool {
	switch {
	case r.all:
		return true
	case r.byName():
		return v.Named(r.host)
	case r.host == "samehost":
		return slices.ContainsFunc(v.Own, func(p netip.Prefix) bool { return p.Addr() == v.Addr })
	case r.host == "samenet":
		return slices.ContainsFunc(v.Own, func(p netip.Prefix) bool { return p.Contains(v.Addr) })
	case r.mask.IsValid() && r.mask.BitLen() == v.Addr.BitLen():
		a, b := r.net.Addr().As16(), v.Addr.As16()
		for i, m := range r.mask.As16() {
			a[i], b[i] = a[i]&m, b[i]&m
		}
		return a == b
	}
	return r.net.Contains(v.Addr)
}

// match is whether a rule matches a request. Group membership, regular expressions and the like give maybe.
type match int

const (
	no match = iota
	maybe
	yes
)

func (r HBARule) matchesAccess(a access) match {
	if r.kinds&a.kind == 0 {
		return no
	}
	return min(covers(r.databases, a.database), covers(r.users, a.user))
}

// covers reports whether a list matches w. As w, "all" stands for a name that no other entry matches.
func covers(list []hbaEntry, w hbaEntry) match {
	found := no
	for _, x := range list {
		switch {
		case x == w, x.kind == entryAll && w.kind != entryReplication:
			return yes
		case x.kind == entryDynamic && (w.kind == entryName || w.kind == entryDynamic):
			found = maybe
		}
	}
	return found
}
