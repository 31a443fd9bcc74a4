// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/pgquorum/pgquorum/setup/composefile"
)

// nodeAddresses returns a fixed address for each node in each subnet where the service has one, by network. The nodes
// start first, so Docker could otherwise give one of them the service's address.
func nodeAddresses(p composefile.Project, s *composefile.Service, nodes int) ([]map[string][]netip.Addr, error) {
	all := make([]map[string][]netip.Addr, nodes)
	for i := range all {
		all[i] = map[string][]netip.Addr{}
	}
	for name, attachment := range s.Networks {
		taken := slices.Clone(p.Networks[name].Reserved)
		for _, other := range p.Services {
			taken = append(taken, other.Networks[name].Addresses...)
		}
		for _, subnet := range p.Networks[name].Subnets {
			if !slices.ContainsFunc(attachment.Addresses, subnet.Contains) {
				continue
			}
			free := highestFree(subnet, taken, nodes)
			if len(free) < nodes {
				return nil, fmt.Errorf("the subnet %s has no room for %d nodes: enlarge it", subnet, nodes)
			}
			for i, addr := range free {
				all[i][name] = append(all[i][name], addr)
			}
		}
	}
	return all, nil
}

// highestFree counts down, because Docker counts up.
func highestFree(subnet netip.Prefix, taken []netip.Addr, count int) (free []netip.Addr) {
	bytes := subnet.Addr().AsSlice()
	for bit := subnet.Bits(); bit < 8*len(bytes); bit++ {
		bytes[bit/8] |= 0x80 >> (bit % 8)
	}
	broadcast, _ := netip.AddrFromSlice(bytes)
	router := subnet.Addr().Next()
	for addr := broadcast.Prev(); router.Less(addr) && len(free) < count; addr = addr.Prev() {
		if !slices.Contains(taken, addr) {
			free = append(free, addr)
		}
	}
	return free
}
