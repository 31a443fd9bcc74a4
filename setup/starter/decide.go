// SPDX-License-Identifier: Apache-2.0

package starter

import (
	"encoding/json"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"syscall"
)

// container is a part of what `docker inspect` prints.
type container struct {
	Name  string
	State struct {
		Running bool
		Error   string // of the last start. A start that succeeds clears it, so a container that the user has stopped has none.
	}
	HostConfig      struct{ PortBindings map[string][]portBinding }
	NetworkSettings struct{ Networks networks }
}

type portBinding struct {
	Address string `json:"HostIp"` // empty for all
}

// networks are those of a container, by name.
type networks map[string]endpoint

// endpoint is what Compose can ask of a network for a container.
type endpoint struct {
	IPAMConfig json.RawMessage   `json:",omitempty"`
	Aliases    []string          `json:",omitempty"`
	Links      []string          `json:",omitempty"`
	DriverOpts map[string]string `json:",omitempty"`
	MacAddress string            `json:",omitempty"`
	GwPriority int               `json:",omitempty"`
}

// memory is what the starter keeps of a container, also across a reboot.
type memory struct {
	Networks networks // with which it last ran
	// Stranded holds from the failed start until the container is whole. Only then is a missing network not the user's doing.
	Stranded bool
}

// plan is what a container needs, in this order.
type plan struct {
	await   netip.Addr // if valid, the rest is empty
	connect networks
	start   bool // also if it runs, because a node finds its subnets as it starts
}

// decide gets the addresses that the machine has now.
func decide(c container, m memory, present []netip.Addr) (memory, plan) {
	hasFailed := !c.State.Running && strings.Contains(c.State.Error, syscall.EADDRNOTAVAIL.Error())
	lost := maps.Clone(m.Networks)
	maps.DeleteFunc(lost, func(name string, _ endpoint) bool {
		_, isJoined := c.NetworkSettings.Networks[name]
		return isJoined
	})
	m.Stranded = hasFailed || (m.Stranded && len(lost) > 0)
	if !m.Stranded {
		if c.State.Running {
			m.Networks = c.NetworkSettings.Networks
		}
		return m, plan{}
	}
	if address := c.missingAddress(present); address.IsValid() {
		return m, plan{await: address}
	}
	return m, plan{connect: lost, start: hasFailed || c.State.Running}
}

// missingAddress returns the lowest address of a published port that the machine lacks, or the zero value.
func (c container) missingAddress(present []netip.Addr) netip.Addr {
	var missing []netip.Addr
	for _, binding := range slices.Concat(slices.Collect(maps.Values(c.HostConfig.PortBindings))...) {
		address, err := netip.ParseAddr(binding.Address)
		if err == nil && !address.IsUnspecified() && !address.IsLoopback() && !slices.Contains(present, address.Unmap()) {
			missing = append(missing, address)
		}
	}
	if len(missing) == 0 {
		return netip.Addr{}
	}
	return slices.MinFunc(missing, netip.Addr.Compare)
}
