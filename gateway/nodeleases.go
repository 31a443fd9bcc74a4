// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/gateway/lease"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// The node's end of the gateways' leases (PROTOCOL 16.52 to 16.55), on which package lease decides. A gateway "claims" each
// backend that it uses under its lease. When the primary revokes that, it ends those backends, and no others.

// claimReport is a gateway's message about the backends that it uses under a lease.
type claimReport struct {
	Holder  lease.HolderID `json:"holder"`
	Lease   lease.ID       `json:"lease"`
	Changes []claimChange  `json:"changes"`
}

// claimChange is the claim of one connection, or without Claim its withdrawal.
type claimChange struct {
	Conn    lease.Conn       `json:"conn"`
	Claim   clientauth.Claim `json:"claim,omitzero"`    // PID, or else From and StartedBy
	Aborted bool             `json:"aborted,omitempty"` // with a withdrawal: the backend is to be ended
}

// LeaseHost is the node in which Leases runs.
type LeaseHost interface {
	// PrimaryLease returns the length of the primary's own lease.
	PrimaryLease() time.Duration
	// Serves reports whether the node serves as the primary.
	Serves(context.Context) bool
	// EndBackends returns when the claimed backends have exited. gone is their gateway's name if its lease is revoked.
	EndBackends(ctx context.Context, claims []clientauth.Claim, gone string)
}

// Leases grants leases to gateways, and has the backends of those ended that are gone. It is safe for concurrent use.
type Leases struct {
	host LeaseHost

	mu      sync.Mutex
	grantor *lease.Grantor
	aborted []clientauth.Claim // to be ended at the next tick
}

// maxAborted bounds Leases.aborted, and so the memory of PID 1.
const maxAborted = 1 << 14

// NewLeases returns those of a node, which then calls Run.
func NewLeases(host LeaseHost) *Leases {
	return &Leases{host: host, grantor: lease.NewGrantor(rand.Uint64())}
}

// Run revokes leases until ctx is done. pulse may be nil.
func (ls *Leases) Run(ctx context.Context, pulse *poll.Pulse) {
	var ending sync.WaitGroup
	defer ending.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case <-pulse.After(heartbeatInterval):
		}
		revoked, aborted := ls.tick(ctx)
		for _, r := range revoked {
			ending.Go(func() { ls.host.EndBackends(ctx, r.Claims, r.Gateway) })
		}
		if len(aborted) > 0 {
			ending.Go(func() { ls.host.EndBackends(ctx, aborted, "") })
		}
	}
}

func (ls *Leases) tick(ctx context.Context) (revoked []lease.Revoked, aborted []clientauth.Claim) {
	ls.mu.Lock()
	isIdle := ls.grantor.IsIdle()
	ls.mu.Unlock()
	serves := !isIdle && ls.host.Serves(ctx)
	ls.mu.Lock()
	defer ls.mu.Unlock()
	aborted, ls.aborted = ls.aborted, nil
	return ls.grantor.Tick(leaseClock(), serves), aborted
}

// grant answers a gateway's request. Its name is only for the history.
func (ls *Leases) grant(r lease.Request, name string) lease.Grant {
	term := lease.Term(ls.host.PrimaryLease())
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.grantor.Grant(r, name, term, leaseClock())
}

// record applies the report of the gateway that has linked from an address. alias is that of its tunnels, if it has any.
func (ls *Leases) record(r *claimReport, from, alias netip.Addr) {
	now, err := procfs.Now()
	if err != nil {
		return // no process could be identified
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, c := range r.Changes {
		if c.Claim != (clientauth.Claim{}) {
			if claim, identifies := localClaim(c.Claim, from, alias, now); identifies {
				ls.grantor.Claim(r.Holder, r.Lease, c.Conn, claim)
			}
			continue
		}
		claim, found := ls.grantor.Release(r.Holder, r.Lease, c.Conn)
		if found && c.Aborted && len(ls.aborted) < maxAborted {
			ls.aborted = append(ls.aborted, claim)
		}
	}
}

// localClaim returns a claim as Postgres would show its backend. The address is never the gateway's word, so that a holder of the
// gateway key cannot have the clients of other machines ended. now is the time of procfs.Now.
func localClaim(c clientauth.Claim, from, alias netip.Addr, now uint64) (_ clientauth.Claim, identifies bool) {
	// Behind a NAT, Postgres may see another client at the port that the gateway knows.
	knowsPort := alias.IsValid() || c.From.Addr() == from
	if alias.IsValid() {
		from = alias
	}
	if c.PID != 0 {
		return clientauth.Claim{PID: c.PID, From: netip.AddrPortFrom(from, 0), StartedBy: now}, true
	}
	return clientauth.Claim{From: netip.AddrPortFrom(from, c.From.Port()), StartedBy: min(c.StartedBy, now)}, knowsPort
}
