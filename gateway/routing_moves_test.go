// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

func openStandby(e cluster.Epoch, change func(*view.Service)) NodeUpdate {
	u := standby(e)
	u.Moves, u.Standby = true, view.Standby{State: view.StandbyOpen, Run: 1}
	change(&u.Service)
	return u
}

func asItIs(*view.Service) {}

func switchingTo(next cluster.NodeName) NodeUpdate {
	u := primary(4)
	u.Next = next
	return u
}

// TestReadersOfAStandby: whether b gets new readers, and what its present ones do.
func TestReadersOfAStandby(t *testing.T) {
	for _, c := range []struct {
		name    string
		a       NodeUpdate
		b       func(*view.Service)
		accepts bool
		want    departure
	}{
		{"healthy", primary(4), asItIs, true, stay},
		{"its stream is broken", primary(4), func(s *view.Service) { s.Reads = false }, false, stay},
		{"an election", notServing(5), func(s *view.Service) { s.Reads = false }, true, stay},
		{"a long one", notServing(5), func(s *view.Service) { s.Reads, s.Standby.LagS = false, 11 }, false, stay},
		{"stale", primary(4), func(s *view.Service) { s.Standby.LagS = 31 }, false, mustLeave},
		{"of unknown age", primary(4), func(s *view.Service) { s.Standby.LagS = -1 }, false, mustLeave},
		{"it restarts", primary(4), func(s *view.Service) { s.Standby.State = view.StandbyLeaving }, false, shouldLeave},
		{"it is the next primary", switchingTo("b"), asItIs, false, shouldLeave},
		{"it is elected", notServing(5), func(s *view.Service) { s.Standby.State = view.StandbyClosed }, false, mustLeave},
	} {
		tab := healthyTable()
		tab.maxLag = 30 * time.Second
		tab.applyUpdate("a", 1, c.a)
		tab.applyUpdate("b", 2, openStandby(c.a.Epoch, c.b))
		if b := tab.target("b", true); tab.acceptsNewClients(b) != c.accepts || tab.departureFrom(b) != c.want {
			t.Errorf("%s: accepts %v, departure %d", c.name, tab.acceptsNewClients(b), tab.departureFrom(b))
		}
	}
}

// TestSparesAwaitConfirmation: clients with spares pass the queue, but not the probe (PROTOCOL 16.28).
func TestSparesAwaitConfirmation(t *testing.T) {
	m := NewMachine()
	m.routingTable = *healthyTable()
	m.applyUpdate("a", 1, switchingTo("b"))
	m.applyUpdate("b", 2, openStandby(4, asItIs))
	at, announced := m.SpareServer()
	if m.applyUpdate("a", 1, primary(4)); !announced || m.KeepsSpares(at) {
		t.Fatalf("announced: %v, or kept after it was called off", announced)
	}
	b := openStandby(5, func(s *view.Service) { s.Reads, s.Standby.State = false, view.StandbyClosed })
	early := m.Step(UpdateReceived{"b", 2, b})
	const clients = 2 * maxConnecting
	for id := range ClientID(clients) {
		early = append(early, m.Step(ClientArrived{Client: id, Spare: at})...)
	}
	b.Writes = true
	for _, a := range m.Step(UpdateReceived{"b", 2, b}) {
		if d := a.(Dial); d.Spare {
			b.Answer = m.Step(Connected{d.Client, d.Try})[0].(Probe).Question
		}
	}
	if served, _ := m.Count(ToPrimary); served > 0 || len(early) > 0 {
		t.Fatalf("%d clients are served before the answer, and %v precedes the admission", served, early)
	}
	if forwarded := m.Step(UpdateReceived{"b", 2, b}); len(forwarded) != clients {
		t.Errorf("%d of %d clients are served", len(forwarded), clients)
	}
}
