// SPDX-License-Identifier: Apache-2.0

package perimeter

import (
	"cmp"
	"encoding/binary"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// aliasGrace is how long an alias outlasts its gateways' links. Every change reloads Postgres, which a failover or a bad
	// network should not have to wait for.
	aliasGrace = time.Minute
	// networksTTL bounds the time until a network that was connected later counts as inside.
	networksTTL = 10 * time.Second
)

// Perimeter follows the gateways that are linked to a node from outside. It is safe for concurrent use.
type Perimeter struct {
	named        []netip.Prefix // PGQUORUM_ADMIT
	readNetworks func() Networks

	mu       sync.Mutex
	networks Networks
	readAt   time.Time
	aliased  map[netip.Addr]*aliased // by the gateway's address
	direct   map[netip.Addr]int      // the number of links of gateways that are too old for tunnels; never zero
}

type aliased struct {
	Gateway
	links      int
	unlinkedAt time.Time // of the last link that has ended
}

// New returns a perimeter that also admits the named networks.
func New(named []netip.Prefix, readNetworks func() Networks) *Perimeter {
	return &Perimeter{named: named, readNetworks: readNetworks, aliased: map[netip.Addr]*aliased{}, direct: map[netip.Addr]int{}}
}

// IsInside reports whether a gateway at this address is a client like any other of the container's networks.
func (p *Perimeter) IsInside(a netip.Addr) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.networks, p.readAt = p.readNetworks(), time.Now()
	return p.networks.IsInside(a)
}

// AddTunnels gives the address of a gateway an alias, until its link ends with remove.
func (p *Perimeter) AddTunnels(address netip.Addr, name string) (alias netip.Addr, remove func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	g := p.aliased[address]
	if g == nil {
		g = &aliased{Address: address, Alias: p.freeAlias(address)}
		p.aliased[address] = g
	}
	g.Name = cmp.Or(name, g.Name) // the search for it may have failed this time
	g.links++
	return g.Alias, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		g.links--
		g.unlinkedAt = time.Now()
	}
}

// freeAlias ends like the address, if it can, so that people recognize it in pg_stat_activity. A node has too few links to
// use all aliases up.
func (p *Perimeter) freeAlias(address netip.Addr) netip.Addr {
	taken := map[netip.Addr]bool{}
	for _, g := range p.aliased {
		taken[g.Alias] = true
	}
	alias, long := Aliases.Addr().As4(), address.As16()
	for ending := binary.BigEndian.Uint16(long[14:]); ; ending++ {
		binary.BigEndian.PutUint16(alias[2:], ending)
		if !taken[netip.AddrFrom4(alias)] {
			return netip.AddrFrom4(alias)
		}
	}
}

// AddDirect admits the address of a gateway that knows no tunnels, until its link ends with remove.
func (p *Perimeter) AddDirect(address netip.Addr) (remove func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.direct[address]++
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.direct[address]--
		if p.direct[address] == 0 {
			delete(p.direct, address)
		}
	}
}

// AliasOf returns the zero value if no gateway at this address has tunnels.
func (p *Perimeter) AliasOf(address netip.Addr) netip.Addr {
	p.mu.Lock()
	defer p.mu.Unlock()
	if g := p.aliased[address]; g != nil {
		return g.Alias
	}
	return netip.Addr{}
}

// Behind returns the address for which an alias stands, and any other address as it is. A nil Perimeter has no aliases.
func (p *Perimeter) Behind(seen netip.Addr) netip.Addr {
	for _, g := range p.Plan().Gateways {
		if g.Alias == seen {
			return g.Address
		}
	}
	return seen
}

// Plan returns the present state. That of a nil Perimeter changes nothing.
func (p *Perimeter) Plan() Plan {
	if p == nil {
		return Plan{}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.readAt) > networksTTL {
		p.networks, p.readAt = p.readNetworks(), time.Now()
	}
	maps.DeleteFunc(p.aliased, func(_ netip.Addr, g *aliased) bool { return g.links == 0 && time.Since(g.unlinkedAt) > aliasGrace })
	admitted := slices.Clone(p.named)
	for address := range p.direct {
		admitted = append(admitted, only(address))
	}
	plan := Plan{Rejected: rejected(p.networks, admitted), Own: p.networks.Own}
	for _, address := range slices.SortedFunc(maps.Keys(p.aliased), netip.Addr.Compare) {
		plan.Gateways = append(plan.Gateways, p.aliased[address].Gateway)
	}
	return plan
}
