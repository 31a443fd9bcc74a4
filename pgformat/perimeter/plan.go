// SPDX-License-Identifier: Apache-2.0

package perimeter

import (
	"net/netip"
	"slices"
)

// Aliases has the source addresses of tunnels. A process without privileges has a choice of addresses only in 127.0.0.0/8.
// pg_hba.conf ends the rules for these with a rejection, so no rule for loopback addresses ever applies to them.
var Aliases = netip.MustParsePrefix("127.74.0.0/16")

// Gateway is an address outside, from which gateways come through tunnels.
type Gateway struct {
	Address, Alias netip.Addr
	Name           string // of Address, as Postgres would find it for a rule with a host name; may be empty
}

// Plan is what pg_hba.conf has to know. The zero value changes nothing.
type Plan struct {
	Gateways []Gateway      // each alias gets the rules of its gateway's address
	Rejected []netip.Prefix // all aliases, and whatever is outside and not admitted
	Own      []netip.Prefix // as in Networks
}

// rejected lists the addresses that are neither inside nor admitted. pg_hba.conf has no negation, and the others have to
// get past these rules to the user's.
func rejected(n Networks, admitted []netip.Prefix) []netip.Prefix {
	found := []netip.Prefix{Aliases}
	for _, router := range n.Routers {
		if !contains(admitted, router) {
			found = append(found, only(router))
		}
	}
	return append(found, allBut(slices.Concat(n.subnets(), admitted))...)
}

// AllButLoopback returns the networks that a server rejects if it is to admit no client of the network at all.
func AllButLoopback() []netip.Prefix { return allBut(loopback) }

func allBut(open []netip.Prefix) []netip.Prefix {
	all4, all6 := netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)
	return slices.Concat(subtract(all4, open), subtract(all6, open))
}

// subtract returns the fewest networks that cover what is left of whole without the parts.
func subtract(whole netip.Prefix, parts []netip.Prefix) []netip.Prefix {
	covers := func(part netip.Prefix) bool { return part.Overlaps(whole) && part.Bits() <= whole.Bits() }
	if slices.ContainsFunc(parts, covers) {
		return nil
	}
	if !slices.ContainsFunc(parts, whole.Overlaps) {
		return []netip.Prefix{whole}
	}
	lower, upper := halves(whole)
	return append(subtract(lower, parts), subtract(upper, parts)...)
}

func halves(whole netip.Prefix) (lower, upper netip.Prefix) {
	bytes, bit := whole.Addr().AsSlice(), whole.Bits()
	bytes[bit/8] |= 0x80 >> (bit % 8)
	middle, _ := netip.AddrFromSlice(bytes)
	return netip.PrefixFrom(whole.Addr(), bit+1), netip.PrefixFrom(middle, bit+1)
}
