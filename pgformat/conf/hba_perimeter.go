// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
	"github.com/pgquorum/pgquorum/pgformat/perimeter"
)

// A node with PGQUORUM_TUNNEL rejects the clients of other machines, except those of gateways. These come through a tunnel,
// which the node connects to Postgres from an "alias", a source address that stands for the gateway's. The alias gets a
// copy of each rule that matches the gateway's address, and no other. So Postgres treats such a client just as if the
// gateway had connected to it, whatever the rules' methods are, and also if TLS hides the login from everybody else.

// perimeterMark is on each of these lines. ReadHBA skips them: its callers ask what the rules mean for a gateway's real
// address, or for one of its clients, whose way through the gateway is not closed.
const perimeterMark = " # PGQUORUM_TUNNEL"

// PerimeterRules renders the lines that precede the user's (PROTOCOL 12.1.e). rules are those of the file without them.
func PerimeterRules(plan perimeter.Plan, rules []HBARule, replUser string) string {
	// The lines for our own roles come before these. Copies would admit the replication role from a gateway beside a member.
	rules = slices.DeleteFunc(slices.Clone(rules), func(r HBARule) bool {
		return r.isOnlyFor(replUser) || r.isOnlyFor(LocalRole) || r.isOnlyFor(clientauth.ProbeRole)
	})
	var b strings.Builder
	for _, g := range plan.Gateways {
		from := RemoteClient{Addr: g.Address, Own: plan.Own, Named: func(host string) bool { return HostMatches(g.Name, host) }}
		for _, r := range rules {
			if r.matchesAddress(from) {
				fmt.Fprintf(&b, "%s %s/32 %s%s, for %s\n", spell(r.beforeAddress), g.Alias, spell(r.afterAddress), perimeterMark, g.Address)
			}
		}
	}
	for _, network := range plan.Rejected {
		fmt.Fprintf(&b, "host all,replication all %s reject%s\n", network, perimeterMark)
	}
	return b.String()
}

// HostMatches reports whether a client's name matches the host name of a rule, or its suffix if that begins with a dot.
func HostMatches(name, host string) bool {
	name, host = strings.ToLower(strings.TrimSuffix(name, ".")), strings.ToLower(host)
	return name == host || (strings.HasPrefix(host, ".") && strings.HasSuffix(name, host))
}

// spell renders fields so that Postgres reads the same tokens again.
func spell(f fields) string {
	var lists []string
	for _, list := range f {
		var words []string
		for _, t := range list {
			words = append(words, t.spelling())
		}
		lists = append(lists, strings.Join(words, ","))
	}
	return strings.Join(lists, " ")
}

func (t token) spelling() string {
	switch {
	case t.quoted:
		return HBAQuote(t.text)
	case strings.ContainsAny(t.text, " \t\r,#\""): // as in +"a group", whose sign a quote at the start would make a letter
		return t.text[:1] + HBAQuote(t.text[1:])
	}
	return t.text
}
