// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"context"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
)

// pendingRequests matches responses to the requests that wait for them.
type pendingRequests struct {
	mu      sync.Mutex
	waiting map[uint64]chan cluster.Response
	lastID  uint64
}

// newPendingRequests counts from the boot ID, so that a late response from an earlier boot matches no request.
func newPendingRequests(bootID uint64) *pendingRequests {
	return &pendingRequests{waiting: map[uint64]chan cluster.Response{}, lastID: bootID}
}

// roundTrip assigns the request an ID, submits it, and waits for the response.
func (p *pendingRequests) roundTrip(ctx context.Context, r cluster.Request, submit func(cluster.Request)) (cluster.Response, error) {
	answered := make(chan cluster.Response, 1)
	p.mu.Lock()
	p.lastID++
	r.ID = p.lastID
	p.waiting[r.ID] = answered
	p.mu.Unlock()
	defer p.take(r.ID)
	submit(r)
	select {
	case a := <-answered:
		return a, nil
	case <-ctx.Done():
		return cluster.Response{}, ctx.Err()
	}
}

func (p *pendingRequests) answer(r cluster.Response) {
	if answered := p.take(r.ID); answered != nil {
		answered <- r
	}
}

func (p *pendingRequests) take(id uint64) chan cluster.Response {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer delete(p.waiting, id)
	return p.waiting[id]
}
