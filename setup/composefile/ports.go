// SPDX-License-Identifier: Apache-2.0

package composefile

import (
	"cmp"
	"net/netip"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

// Ports are consecutive TCP ports of the host that a service publishes.
type Ports struct {
	Address     netip.Addr // zero or unspecified: all of the host's
	First, Last int
}

// Take reports whether nothing else can listen on a port of an address.
func (p Ports) Take(address netip.Addr, port int) bool {
	onAddress := !p.Address.IsValid() || p.Address.IsUnspecified() || p.Address == address
	return onAddress && p.First <= port && port <= p.Last
}

// published reads a service's ports. It leaves out those whose number Docker chooses, or that depend on the user's shell.
func (d *decoder) published(n yaml.Node) (all []Ports) {
	for _, item := range d.list(n) {
		var address, numbers, protocol string
		if resolve(item).Kind == yaml.ScalarNode {
			address, numbers, protocol = splitPorts(d.value(item))
		} else {
			fields := d.decode[mapping](item)
			address, numbers, protocol = d.value(fields["host_ip"]), d.value(fields["published"]), d.value(fields["protocol"])
		}
		first, last, _ := strings.Cut(numbers, "-")
		var p Ports
		p.Address, _ = netip.ParseAddr(strings.Trim(address, "[]")) // zero if absent
		p.First, _ = strconv.Atoi(first)                            // likewise
		p.Last, _ = strconv.Atoi(cmp.Or(last, first))
		if p.First != 0 && strings.EqualFold(cmp.Or(protocol, "tcp"), "tcp") {
			all = append(all, p)
		}
	}
	return all
}

// splitPorts reads [[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL].
func splitPorts(text string) (address, published, protocol string) {
	text, protocol, _ = strings.Cut(text, "/")
	parts := strings.Split(text, ":") // an IPv6 address has colons too
	if len(parts) == 1 {
		return "", "", protocol
	}
	return strings.Join(parts[:len(parts)-2], ":"), parts[len(parts)-2], protocol
}
