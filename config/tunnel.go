// SPDX-License-Identifier: Apache-2.0

package config

import "net/netip"

// AdmittedNetworks returns the entries of PGQUORUM_ADMIT.
func (c *Config) AdmittedNetworks() (networks []netip.Prefix) {
	for _, text := range c.Admit {
		if network, isValid := parseNetwork(text); isValid {
			networks = append(networks, network)
		}
	}
	return networks
}

// parseNetwork takes an address for the network that has no other. Postgres never sees a client at an IPv4-mapped address.
func parseNetwork(text string) (network netip.Prefix, isValid bool) {
	network, err := netip.ParsePrefix(text)
	if err != nil {
		address, _ := netip.ParseAddr(text)
		network = netip.PrefixFrom(address, address.BitLen())
	}
	return network.Masked(), network.IsValid() && !network.Addr().Is4In6()
}

func (p *parser) validateAdmit() {
	for _, text := range p.cfg.Admit {
		if _, isValid := parseNetwork(text); !isValid {
			p.fail("PGQUORUM_ADMIT", "for example 192.0.2.7 or 192.0.2.0/24", "has %s, which is neither an IP address nor a network", text)
		}
	}
}
