// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"fmt"
	"testing"
)

// TestQueue: a few clients at a time connect to a new primary, in order of arrival. Those that left are skipped.
func TestQueue(t *testing.T) {
	m := newMachine()
	expectActions(t, m, "the primary dies", []Event{LinkDown{Node: "a", Link: 1}})
	const all = maxConnectingInBacklog + 3
	for id := range ClientID(all) {
		expectActions(t, m, "a newcomer", []Event{ClientArrived{Client: id + 1}})
	}
	expectActions(t, m, "the second leaves", []Event{ClientLeft{Client: 2}})
	var want []string
	for id := 1; id <= maxConnectingInBacklog+1; id++ {
		if id != 2 {
			want = append(want, fmt.Sprintf("dial %d b", id))
		}
	}
	expectActions(t, m, "b takes over", []Event{update("b", 2, primary(5), 0)}, want...)
	expectActions(t, m, "the first is connected", []Event{Connected{Client: 1, Try: 1}, update("b", 2, primary(5), 1)}, "ask 2", "speak 1")
	expectActions(t, m, "the first is answered", []Event{LoginFinished{Client: 1}, LoginFinished{Client: 1}}, fmt.Sprintf("dial %d b", all-1))
	expectActions(t, m, "the third does not reach it", []Event{DialFailed{Client: 3, Try: 1}}, "dial 3 b")
	expectActions(t, m, "the third leaves", []Event{ClientLeft{Client: 3}}, fmt.Sprintf("dial %d b", all))
	if served, waits := m.Count(ToPrimary); served != 1 || waits != all-3 {
		t.Errorf("%d clients are served and %d wait", served, waits)
	}
}

// TestListenersFirst: listeners pass a backlog, because the others write after a second (PROTOCOL 16.20).
func TestListenersFirst(t *testing.T) {
	m := newMachine()
	events, want := []Event{LinkDown{Node: "a", Link: 1}}, []string{"dial 101 b", "dial 102 b"}
	for id := range ClientID(2 * maxConnectingInBacklog) {
		if events = append(events, ClientArrived{Client: id + 1}); len(want) < maxConnectingInBacklog {
			want = append(want, fmt.Sprintf("dial %d b", id+1))
		}
	}
	expectActions(t, m, "a backlog", append(events, ClientArrived{Client: 101, From: fromMovers}, ClientArrived{Client: 102, From: fromMovers}))
	expectActions(t, m, "b takes over", []Event{update("b", 2, primary(5), 0)}, want...)
}

// TestRoundRobin: an application that wants many connections does not keep another one waiting for its first.
func TestRoundRobin(t *testing.T) {
	m := newMachine()
	expectActions(t, m, "the primary dies", []Event{LinkDown{Node: "a", Link: 1}})
	for id := range ClientID(maxConnectingInBacklog) {
		expectActions(t, m, "many from one address", []Event{ClientArrived{Client: id + 1, From: "x"}})
	}
	expectActions(t, m, "two others", []Event{ClientArrived{Client: 11, From: "y"}, ClientArrived{Client: 12, From: "z"}, ClientArrived{Client: 13, From: "z"}})
	expectActions(t, m, "b takes over", []Event{update("b", 2, primary(5), 0)}, "dial 1 b", "dial 11 b", "dial 12 b", "dial 2 b", "dial 13 b", "dial 3 b")
}

// TestReaderBacklog: without a server, queueing a reader takes constant time. Otherwise unauthenticated clients could
// keep the gateway from learning of the next primary.
func TestReaderBacklog(t *testing.T) {
	defer func() {
		if r := recover(); r != nil {
			t.Errorf("queueing a reader visits those that already wait: %v", r)
		}
	}()
	m := NewMachine()
	for id := range ClientID(20_000) {
		m.Step(ClientArrived{Client: id + 1, Door: ToStandby})
		if id > 0 {
			m.clients[id+1] = nil // a look beyond the head of the queue panics
		}
	}
}
