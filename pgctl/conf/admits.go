// SPDX-License-Identifier: Apache-2.0

package conf

import "slices"

// AdmitsClients reports whether some client may log in to some database over the network. When in doubt, one may.
func AdmitsClients(rules []HBARule) bool {
	for i, r := range rules {
		forDatabase := slices.ContainsFunc(r.databases, func(w word) bool { return w.sense != replication })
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

// rejectsAll reports whether earlier rules reject every connection of a kind that a rule is about.
func rejectsAll(earlier []HBARule, kind encryption, r HBARule) bool {
	all := word{"all", everything}
	var v4, v6 bool
	for _, e := range earlier {
		switch {
		case e.method != "reject" || e.about(access{all, all, kind}) != yes:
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
