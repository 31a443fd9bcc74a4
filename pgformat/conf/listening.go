// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"net/netip"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// Listening returns where a node with these settings of the user listens. A host name may stand for any address.
func Listening(user map[string]string) clientauth.Listening {
	list, set := user["listen_addresses"]
	if !set {
		return clientauth.Listening{}
	}
	l := clientauth.Listening{IPv4: clientauth.Nowhere, IPv6: clientauth.Nowhere}
	for host := range strings.SplitSeq(list, ",") {
		host = strings.Trim(host, "\t \"")
		a, err := netip.ParseAddr(host)
		switch {
		case host == "":
		case strings.EqualFold(host, "localhost"):
			l.IPv4, l.IPv6 = widen(l.IPv4, true), widen(l.IPv6, true)
		case err != nil:
			return clientauth.Listening{}
		case a.Is4():
			l.IPv4 = widen(l.IPv4, a.IsLoopback())
		default:
			l.IPv6 = widen(l.IPv6, a.IsLoopback())
		}
	}
	return l
}

// widen returns the reach of a family that gets another address.
func widen(r clientauth.Reach, isLoopback bool) clientauth.Reach {
	if isLoopback && r != clientauth.Network {
		return clientauth.Loopback
	}
	return clientauth.Network
}
