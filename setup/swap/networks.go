// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/setup/composefile"
)

// networkOwner returns the service whose networks the server is on: itself, or the one whose network stack it shares, as
// with a VPN container. The gateway stays in that stack, and the nodes join its networks.
func networkOwner(p composefile.Project, s *composefile.Service) (*composefile.Service, error) {
	owner := s
	for range len(p.Services) { // more steps would be a circle
		if owner.NetworkMode == "" {
			return owner, nil
		}
		kind, name, _ := strings.Cut(owner.NetworkMode, ":")
		next := serviceNamed(p, kind, name)
		if next == nil {
			break
		}
		owner = next
	}
	return nil, fmt.Errorf("it has network_mode %q, but each node needs an address and a name on a network of this project: use networks and ports instead", s.NetworkMode)
}

// serviceNamed returns the service that the two parts of a network_mode name, or nil.
func serviceNamed(p composefile.Project, kind, name string) *composefile.Service {
	if kind == "service" {
		return p.Services[name]
	}
	for s := range maps.Values(p.Services) {
		if kind == "container" && s.ContainerName == name {
			return s
		}
	}
	return nil
}

// borrowsNetwork reports whether the service shares another container's network stack.
func (t Target) borrowsNetwork() bool { return t.network != t.server.Service }

func (v override) networkNames() []string {
	if len(v.network.Networks) == 0 {
		return []string{"default"}
	}
	return slices.Sorted(maps.Keys(v.network.Networks))
}

// needsWayOut reports whether the nodes need another network to reach their bucket, or the other machines. A project
// spreads if it has one node on each of several machines.
func (v override) needsWayOut() bool {
	if v.spreads() {
		return v.spreadsByIPv6() || !v.routed()
	}
	canJoin := v.network.NetworkMode == "" // a node in place keeps its network_mode
	return v.Backups && v.BackupDir == "" && !v.routed() && canJoin
}

// wayOut names that network.
func (v override) wayOut() string {
	if v.spreads() {
		return v.stem() + "-machines"
	}
	return v.stem() + "-backup"
}

// wayOutOptions give the network a private IPv6 subnet if it needs one, because Docker chooses one itself only from
// version 27 on. All machines have the same, which Docker hides behind their own addresses.
func (v override) wayOutOptions() string {
	if !v.spreadsByIPv6() {
		return "{}"
	}
	random := checksum(v.ID, v.Service)
	return fmt.Sprintf(`{enable_ipv6: true, ipam: {config: [{subnet: "fd71:%s:%s::/64"}]}}`, random[:4], random[4:])
}

// serviceNetworks has the keys with which the user's service, and no other, joins the way out.
func (v override) serviceNetworks() (l lines) {
	var networks lines
	for _, name := range v.networkNames() {
		networks.addf("%s: {}", quote(name))
	}
	if v.needsWayOut() {
		networks.addf("%s: {}", quote(v.wayOut()))
	}
	l.nest("networks:", networks)
	if !v.routed() && !v.pasted { // Docker has ignored the service's ports so far, and would now open them
		l.addf("ports: !reset []")
	}
	return l
}

// routed reports whether one of the service's networks leads to the outside.
func (v override) routed() bool {
	return slices.ContainsFunc(v.networkNames(), func(name string) bool { return !v.project.Networks[name].Internal })
}

// networks are those of the service, whose aliases and addresses stay with the gateway.
func (v override) networks(node int) (l lines) {
	for _, name := range v.networkNames() {
		var fixed []string
		for _, addr := range v.addresses[node][name] {
			key := "ipv4_address: "
			if addr.Is6() {
				key = "ipv6_address: "
			}
			fixed = append(fixed, key+quote(addr.String()))
		}
		l.addf("%s: {%s}", quote(name), strings.Join(fixed, ", "))
	}
	if v.needsWayOut() {
		l.addf("%s: {}", quote(v.wayOut()))
	}
	return l
}
