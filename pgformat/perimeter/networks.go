// SPDX-License-Identifier: Apache-2.0

package perimeter

import (
	"encoding/binary"
	"encoding/hex"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
)

// Networks are those of a container.
type Networks struct {
	Own []netip.Prefix // its addresses, each with the length of its subnet

	// Routers are its default gateways. They have addresses in its subnets, but Docker shows any client of a published port
	// at one if that comes from the same machine, as another project's container does, or through the userland proxy.
	Routers []netip.Addr
}

// ReadNetworks returns the networks of this process. What it cannot read counts as outside.
func ReadNetworks() (n Networks) {
	routes4, err := os.ReadFile("/proc/net/route")
	if err != nil {
		return Networks{}
	}
	routes6, _ := os.ReadFile("/proc/net/ipv6_route") // a kernel without IPv6 lacks it
	n.Routers = parseRouters(string(routes4), string(routes6))
	found, _ := net.InterfaceAddrs()
	for _, a := range found {
		own, err := netip.ParsePrefix(a.String())
		if err == nil {
			n.Own = append(n.Own, own)
		}
	}
	return n
}

// parseRouters returns the next hops in the kernel's two tables of routes.
func parseRouters(routes4, routes6 string) (routers []netip.Addr) {
	const nextHop4, nextHop6 = 2, 4 // the columns
	for _, hop := range hexColumn(routes4, nextHop4, net.IPv4len) {
		var address [net.IPv4len]byte
		binary.NativeEndian.PutUint32(address[:], binary.BigEndian.Uint32(hop)) // the kernel prints it as a number
		routers = append(routers, netip.AddrFrom4(address))
	}
	for _, hop := range hexColumn(routes6, nextHop6, net.IPv6len) {
		routers = append(routers, netip.AddrFrom16([net.IPv6len]byte(hop)))
	}
	slices.SortFunc(routers, netip.Addr.Compare)
	return slices.DeleteFunc(slices.Compact(routers), netip.Addr.IsUnspecified)
}

// hexColumn decodes the values of a column that have this size, and so skips a heading.
func hexColumn(table string, column, size int) (values [][]byte) {
	for line := range strings.Lines(table) {
		fields := strings.Fields(line)
		if len(fields) <= column {
			continue
		}
		value, err := hex.DecodeString(fields[column])
		if err == nil && len(value) == size {
			values = append(values, value)
		}
	}
	return values
}

// loopback has ::/16 in place of ::1, because it would take 128 rules to reject all around one address. Nothing is routed from there.
var loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::/16")}

// subnets leaves out the link-local ones, in which the machine has an address too.
func (n Networks) subnets() []netip.Prefix {
	found := slices.Clone(loopback)
	for _, own := range n.Own {
		if own.Addr().IsGlobalUnicast() {
			found = append(found, own.Masked())
		}
	}
	return found
}

// IsInside reports whether a client at this address is on one of the networks, and has not come through a published port.
func (n Networks) IsInside(a netip.Addr) bool {
	return contains(n.subnets(), a) && !slices.Contains(n.Routers, a)
}

func contains(networks []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(a) })
}

func only(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }
