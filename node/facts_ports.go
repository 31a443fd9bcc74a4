// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/api/doctor"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// portProbe checks that this node reaches its peers' Postgres, as it must when one of them becomes primary.
type portProbe struct {
	view func() *view.View
	dial func(ctx context.Context, address string) error
}

// portResult is what a portProbe finds out about one peer.
type portResult int

const (
	portOpen   portResult = iota
	portClosed            // it refuses, or it is silent while its node is heard
	portSlow              // its node is as silent as the port
	portUnused            // no Postgres runs there
)

func dialPort(ctx context.Context, address string) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err == nil {
		_ = conn.Close()
	}
	return err
}

func (p portProbe) check(ctx context.Context) status.Check {
	v := p.view()
	found := map[portResult][]string{}
	var mu sync.Mutex
	var dials sync.WaitGroup
	for _, peer := range v.Peers {
		if v.State != nil {
			if m := v.State.Member(peer.Inc); m == nil || m.Witness { // nil: removed, or replaced by a new volume
				continue
			}
		}
		dials.Go(func() {
			result, label := p.probe(ctx, peer)
			mu.Lock()
			defer mu.Unlock()
			found[result] = append(found[result], label)
		})
	}
	dials.Wait()
	return describePorts(found)
}

// probe returns the peer's name too, with the error if there is one to show.
func (p portProbe) probe(ctx context.Context, peer view.Peer) (result portResult, label string) {
	label = string(peer.Name)
	if peer.Host == "" || peer.Status == nil || peer.Status.Port == 0 || peer.Status.Role == cluster.RoleDown {
		return portUnused, label
	}
	address := net.JoinHostPort(peer.Host, strconv.Itoa(peer.Status.Port))
	// A lost packet, or a pause of this process, spoils the first attempt alone. Both fit in the time that doctor waits.
	err := p.dialWithin(ctx, address, time.Second)
	if timedOut(err) {
		err = p.dialWithin(ctx, address, 2500*time.Millisecond)
	}
	if err == nil {
		return portOpen, label
	}
	heard, _ := p.view().StatusOf(peer.Inc)
	if ctx.Err() != nil || (timedOut(err) && heard == nil) {
		return portSlow, label
	}
	return portClosed, fmt.Sprintf("%s (%v)", label, err)
}

func (p portProbe) dialWithin(ctx context.Context, address string, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return p.dial(ctx, address)
}

func timedOut(err error) bool {
	netErr, ok := errors.AsType[net.Error](err)
	return ok && netErr.Timeout()
}

func describePorts(found map[portResult][]string) status.Check {
	list := func(r portResult) string { // a node with a new volume is listed twice
		return strings.Join(slices.Compact(slices.Sorted(slices.Values(found[r]))), ", ")
	}
	c := status.Check{Name: "ports", State: doctor.OK}
	switch {
	case found[portClosed] != nil:
		c.State, c.Text = doctor.Trouble, "does not reach the Postgres of "+list(portClosed)+": open that port between the nodes"
	case found[portSlow] != nil:
		c.State, c.Text = doctor.Unknown, "no answer in time from "+list(portSlow)+", on any port: check the load and the network, and try again"
	case found[portUnused] != nil:
		c.State, c.Text = doctor.Unknown, "cannot reach Postgres on "+list(portUnused)
	case found[portOpen] == nil:
		c.Text = "no other node has Postgres"
	default:
		c.Text = "each reaches the Postgres of the others"
	}
	return c
}
