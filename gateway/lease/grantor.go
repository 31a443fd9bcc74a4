// SPDX-License-Identifier: Apache-2.0

package lease

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// To forget a lease or a claim is always safe: nothing is ended then, and TCP's timeouts apply.
const (
	// forgetAfter is the silence after which a node that does not serve forgets a lease. Its gateway has given up long before.
	forgetAfter = time.Minute
	// These bound the memory of PID 1.
	maxLeases = 1 << 10
	maxClaims = 1 << 15
)

// Conn identifies a connection among those of one holder.
type Conn uint64

// Grantor is a node's side of the leases of all gateways.
type Grantor struct {
	lastID   ID
	leases   map[HolderID]*granted
	claims   int // of all leases
	tickedAt time.Duration
}

// granted is a lease that has not been revoked.
type granted struct {
	id        ID
	gateway   string
	renewedAt time.Duration
	revokeAt  time.Duration
	claims    map[Conn]clientauth.Claim
}

// Revoked is a lease whose backends are to be ended.
type Revoked struct {
	Gateway string
	Claims  []clientauth.Claim
}

// NewGrantor returns a Grantor without leases. Its IDs begin at a random number, so that none is given again after a restart.
func NewGrantor(random uint64) *Grantor {
	return &Grantor{lastID: ID(random >> 1), leases: map[HolderID]*granted{}}
}

// IsIdle reports whether there is no lease.
func (g *Grantor) IsIdle() bool { return len(g.leases) == 0 }

// Grant renews the holder's lease, or gives it a new one. Any node may: it only promises to leave backends alone.
func (g *Grantor) Grant(r Request, gateway string, term, now time.Duration) Grant {
	l := g.leases[r.Holder]
	if l == nil {
		g.makeRoom()
		g.lastID++
		l = &granted{id: g.lastID, claims: map[Conn]clientauth.Claim{}}
		g.leases[r.Holder] = l
	}
	l.gateway, l.renewedAt = gateway, now
	l.revokeAt = max(l.revokeAt, now+term+margin) // an earlier grant may have had a longer term
	return Grant{ID: l.id, Sent: r.Sent, Term: term}
}

// makeRoom forgets the lease that has been silent longest, if there are too many.
func (g *Grantor) makeRoom() {
	if len(g.leases) < maxLeases {
		return
	}
	g.remove(slices.MinFunc(slices.Collect(maps.Keys(g.leases)), func(a, b HolderID) int {
		return cmp.Compare(g.leases[a].renewedAt, g.leases[b].renewedAt)
	}))
}

func (g *Grantor) remove(holder HolderID) {
	g.claims -= len(g.leases[holder].claims)
	delete(g.leases, holder)
}

// claimsOf returns nil unless the holder still has that lease.
func (g *Grantor) claimsOf(holder HolderID, id ID) map[Conn]clientauth.Claim {
	if l := g.leases[holder]; l != nil && l.id == id {
		return l.claims
	}
	return nil
}

// Claim records that a backend is used under a lease. A repetition changes nothing, because the first is the more exact.
func (g *Grantor) Claim(holder HolderID, id ID, conn Conn, c clientauth.Claim) {
	claims := g.claimsOf(holder, id)
	if _, isKnown := claims[conn]; claims == nil || isKnown || g.claims == maxClaims {
		return
	}
	claims[conn] = c
	g.claims++
}

// Release withdraws a claim, and returns it if there was one.
func (g *Grantor) Release(holder HolderID, id ID, conn Conn) (c clientauth.Claim, found bool) {
	claims := g.claimsOf(holder, id)
	if c, found = claims[conn]; found {
		delete(claims, conn)
		g.claims--
	}
	return c, found
}

// Tick revokes the leases that are due. Silence counts only while the node runs and serves as the primary: at other times
// it may be the node that is deaf, or cut off.
func (g *Grantor) Tick(now time.Duration, serves bool) (revoked []Revoked) {
	excused := now - g.tickedAt
	if serves {
		excused = max(0, excused-maxTickGap)
	}
	g.tickedAt = now
	for _, holder := range slices.Sorted(maps.Keys(g.leases)) {
		l := g.leases[holder]
		l.revokeAt += min(excused, now-l.renewedAt)
		switch {
		case serves && now >= l.revokeAt:
			revoked = append(revoked, Revoked{l.gateway, slices.Collect(maps.Values(l.claims))})
			g.remove(holder)
		case !serves && now-l.renewedAt > forgetAfter:
			g.remove(holder)
		}
	}
	return revoked
}
