// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// Machine is a host that has the project, with one node.
type Machine struct {
	Name    string     `json:"name"` // of its node
	Address netip.Addr `json:"address"`
	Witness bool       `json:"witness,omitempty"`
}

func (m Machine) role() string {
	if m.Witness {
		return "witness"
	}
	return "data"
}

const fewestMachines = 3

// ParseAddresses reads the entries of --hosts.
func ParseAddresses(entries []string) (addresses []netip.Addr, err error) {
	for entry := range strings.SplitSeq(strings.Join(entries, ","), ",") {
		entry = strings.Trim(entry, " \t\r\n\"'")
		if entry == "" {
			continue
		}
		address, err := parseAddress(entry)
		if err != nil {
			return nil, err
		}
		if slices.Contains(addresses, address) {
			return nil, fmt.Errorf("%s is there twice: each machine needs its own address", address)
		}
		if len(addresses) > 0 && address.Is4() != addresses[0].Is4() {
			return nil, fmt.Errorf("%s cannot reach %s: give only IPv4 addresses, or only IPv6", addresses[0], address)
		}
		addresses = append(addresses, address)
	}
	if len(addresses) < fewestMachines || len(addresses) > cluster.MaxNodes {
		return nil, fmt.Errorf("give %d to %d addresses, not %d, because a failover needs a majority of the machines. "+
			"With --witness, the last one can be small", fewestMachines, cluster.MaxNodes, len(addresses))
	}
	return addresses, nil
}

func parseAddress(entry string) (netip.Addr, error) {
	address, err := netip.ParseAddr(strings.Trim(entry, "[]"))
	address = address.Unmap()
	switch {
	case strings.Contains(entry, "="):
		return address, fmt.Errorf("%q has a name, but with --from the nodes are named after the service: give the address alone", entry)
	case err != nil || address.Zone() != "":
		return address, fmt.Errorf("%q is not an IP address: give the one at which the other machines reach that one, without a user or a port", entry)
	case !address.IsGlobalUnicast():
		return address, fmt.Errorf("other machines cannot reach %s: give the machine's address in your network", address)
	}
	return address, nil
}

// Hosts are the machines that the user asks for.
type Hosts struct {
	Addresses []netip.Addr
	// Witness says whether the last one is a witness. Nil: each has the role that it, or the one that it replaces, had.
	Witness *bool
}

// NameMachines gives each address a node. One that has a node keeps it. A new address replaces a machine that is no
// longer listed, or else gets a new name.
func (t Target) NameMachines(hosts Hosts, running []Machine) ([]Machine, error) {
	isListed := func(m Machine) bool { return slices.Contains(hosts.Addresses, m.Address) }
	keepsData := slices.ContainsFunc(running, func(m Machine) bool { return isListed(m) && !m.Witness })
	if len(running) > 0 && !keepsData {
		return nil, fmt.Errorf("none of them has the data: keep one such as %s, and replace it afterwards. "+
			"If all machines are lost, see docs/guides/spread.md", running[0].Address)
	}
	gone := slices.DeleteFunc(slices.Clone(running), isListed)
	var machines []Machine
	for i, address := range hosts.Addresses {
		isLast := i == len(hosts.Addresses)-1
		m := Machine{Address: address, Witness: hosts.Witness != nil && *hosts.Witness && isLast}
		roleFits := func(other Machine) bool { return hosts.Witness == nil || other.Witness == m.Witness }
		stays := slices.IndexFunc(running, func(other Machine) bool { return other.Address == address })
		replaces := slices.IndexFunc(gone, roleFits)
		switch {
		case stays >= 0 && !roleFits(running[stays]):
			return nil, fmt.Errorf("%s is a %s node, and cannot change its role: leave out --witness to keep all roles, "+
				"or put another machine in its place", address, running[stays].role())
		case stays >= 0:
			m = running[stays]
		case replaces >= 0:
			m.Name, m.Witness = gone[replaces].Name, gone[replaces].Witness
			gone = slices.Delete(gone, replaces, replaces+1)
		default:
			m.Name = t.unusedName(slices.Concat(running, machines))
		}
		machines = append(machines, m)
	}
	if machines[0].Witness {
		return nil, errors.New("the first machine would be the witness, but leave puts the data there: begin with another")
	}
	return machines, nil
}

// ChangesSeveral reports whether the addresses do more to the running machines than replace, add or remove one.
func ChangesSeveral(running []Machine, addresses []netip.Addr) bool {
	kept := 0
	for _, m := range running {
		if slices.Contains(addresses, m.Address) {
			kept++
		}
	}
	return len(running) > 0 && max(len(running), len(addresses))-kept > 1
}

func (t Target) unusedName(machines []Machine) string {
	for number := 1; ; number++ {
		name := t.nodeName(number)
		if !slices.ContainsFunc(machines, func(m Machine) bool { return m.Name == name }) {
			return name
		}
	}
}
