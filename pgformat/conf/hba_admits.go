// SPDX-License-Identifier: Apache-2.0

package conf

import "slices"

// A pg_hba.conf can be valid and still reject every client on the network. Replicated to all nodes, it would be an
// outage. This file recognizes the plain cases, so that such an edit can be refused or reported (PROTOCOL 21.7).

// AdmitsClients reports whether the rules let any client connect to any database over TCP. When in doubt it returns
// true.
func AdmitsClients(rules []HBARule) bool {
	for i, r := range rules {
		forDatabase := slices.ContainsFunc(r.databases, func(w hbaEntry) bool { return w.kind != entryReplication })
		if r.method == "reject" || !forDatabase {
			continue
		}
		for _, kind := range []encryption{plain, tls, gss} {
			if r.kinds&kind != 0 && !rejectsAll(rules[:i], kind, r) {
				return true
			}
		}
	}
	return false
}

// rejectsAll reports whether earlier rules reject every connection of this kind that r matches.
func rejectsAll(earlier []HBARule, kind encryption, r HBARule) bool {
	all := hbaEntry{"all", entryAll}
	var v4, v6 bool // all addresses of that family are rejected
	for _, e := range earlier {
		switch {
		case e.method != "reject" || e.matchesAccess(access{all, all, kind}) != yes:
		case e.all:
			return true
		case e.net.IsValid() && r.net.IsValid() && e.net.Bits() <= r.net.Bits() && e.net.Contains(r.net.Addr()):
			return true
		case e.net.IsValid() && e.net.Bits() == 0:
			v4, v6 = v4 || e.net.Addr().Is4(), v6 || e.net.Addr().Is6()
		}
	}
	return v4 && v6
}
