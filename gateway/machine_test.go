// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"fmt"
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// newMachine returns a machine that knows the cluster of healthyTable.
func newMachine() *Machine {
	m := NewMachine()
	m.routingTable = *healthyTable()
	return m
}

// expectActions feeds events to a machine, and compares its actions, written like "dial 1 a".
func expectActions(t *testing.T, m *Machine, name string, events []Event, want ...string) {
	t.Helper()
	var got []string
	for _, e := range events {
		for _, a := range m.Step(e) {
			switch a := a.(type) {
			case Dial:
				got = append(got, fmt.Sprintf("dial %d %s", a.Client, a.To.Node))
			case AbortDial:
				got = append(got, fmt.Sprintf("hang %d", a.Client))
			case Probe:
				got = append(got, fmt.Sprintf("ask %d", a.Link))
			case Forward:
				got = append(got, fmt.Sprintf("speak %d", a.Client))
			case Disconnect:
				got = append(got, fmt.Sprintf("end %d", a.Client))
			}
		}
	}
	if !slices.Equal(got, want) {
		t.Fatalf("%s: %q, want %q", name, got, want)
	}
}

func update(node cluster.NodeName, link uint64, n NodeUpdate, answers uint64) Event {
	n.Answer = answers
	return UpdateReceived{Node: node, Link: link, News: n}
}

// TestProbeConfirmation: a client is forwarded only after a confirmation that is newer than its probe, on the same
// link.
func TestProbeConfirmation(t *testing.T) {
	asked := []string{"dial 1 a", "ask 1", "dial 2 a", "ask 1"}
	for _, c := range []struct {
		name   string
		events []Event
		want   []string
	}{
		{"no answer yet", nil, nil},
		{"older news", []Event{update("a", 1, primary(4), 1)}, []string{"speak 1"}},
		{"yes", []Event{update("a", 1, primary(4), 2)}, []string{"speak 1", "speak 2"}},
		{"confirmation of a later probe", []Event{update("a", 1, primary(4), 3)}, []string{"speak 1", "speak 2"}},
		{"no", []Event{update("a", 1, notServing(4), 2)}, []string{"hang 1", "hang 2"}},
		{"yes, for another epoch", []Event{update("a", 1, primary(5), 2)}, []string{"hang 1", "hang 2", "dial 1 a", "dial 2 a"}},
		{"yes, but b knows better", []Event{update("b", 2, notServing(5), 0), update("a", 1, primary(4), 2)}, []string{"hang 1", "hang 2"}},
		{"the link ends first", []Event{LinkDown{Node: "a", Link: 1}, update("a", 1, primary(4), 2)}, []string{"hang 1", "hang 2"}},
		{"confirmation over the next link", []Event{
			LinkDown{Node: "a", Link: 1}, LinkUp{Node: "a", Link: 9, Host: "a"}, update("a", 9, primary(4), 2),
		}, []string{"hang 1", "hang 2", "dial 1 a", "dial 2 a"}},
	} {
		m := newMachine()
		expectActions(t, m, c.name, []Event{
			ClientArrived{Client: 1, From: "x"}, Connected{Client: 1, Try: 1}, ClientArrived{Client: 2, From: "x"}, Connected{Client: 2, Try: 1},
		}, asked...)
		expectActions(t, m, c.name, c.events, c.want...)
	}
}

// TestLateConnection: a connection to the old server that completes while the new one is dialled is ignored.
func TestLateConnection(t *testing.T) {
	m := newMachine()
	expectActions(t, m, "the old primary is called", []Event{ClientArrived{Client: 1}}, "dial 1 a")
	expectActions(t, m, "b takes over", []Event{update("b", 2, primary(5), 0)}, "hang 1", "dial 1 b")
	expectActions(t, m, "the old one answers", []Event{Connected{Client: 1, Try: 1}, update("b", 2, primary(5), 9)})
	expectActions(t, m, "the new one answers", []Event{Connected{Client: 1, Try: 2}, update("b", 2, primary(5), 10)}, "ask 2", "speak 1")
	expectActions(t, m, "and the next", []Event{update("c", 3, notServing(6), 0)}, "end 1")
}

// TestReadersPassWriters: a primary that does not answer keeps no reader from a standby.
func TestReadersPassWriters(t *testing.T) {
	m := newMachine()
	for id := range ClientID(maxConnecting) {
		expectActions(t, m, "a writer", []Event{ClientArrived{Client: id + 1}}, fmt.Sprintf("dial %d a", id+1))
	}
	expectActions(t, m, "one too many", []Event{ClientArrived{Client: maxConnecting + 1}})
	expectActions(t, m, "a reader", []Event{ClientArrived{Client: maxConnecting + 2, Door: ToStandby}}, fmt.Sprintf("dial %d b", maxConnecting+2))
}

// TestReadersAreSpread: a reader gets the least loaded standby. The next one from its address gets the same, because it
// may be a CancelRequest.
func TestReadersAreSpread(t *testing.T) {
	m := newMachine()
	read := func(id ClientID, from string) []Event {
		return []Event{ClientArrived{Client: id, Door: ToStandby, From: from}}
	}
	expectActions(t, m, "first", read(1, "x"), "dial 1 b")
	expectActions(t, m, "another address", read(2, "y"), "dial 2 c")
	expectActions(t, m, "the first address again", read(3, "x"), "dial 3 b")
	expectActions(t, m, "a third address", read(4, "z"), "dial 4 c")
	expectActions(t, m, "b is frozen", []Event{LinkDown{Node: "b", Link: 2}}, "hang 1", "hang 3", "dial 1 c", "dial 3 c")
}

// TestReaderTriesAnother: readers that cannot reach a standby are routed to the other one.
func TestReaderTriesAnother(t *testing.T) {
	m := newMachine()
	expectActions(t, m, "two from one address", []Event{ClientArrived{Client: 1, Door: ToStandby}, ClientArrived{Client: 2, Door: ToStandby}}, "dial 1 b", "dial 2 b")
	expectActions(t, m, "b does not answer", []Event{DialFailed{Client: 1, Try: 1}, DialFailed{Client: 2, Try: 1}}, "dial 1 c", "dial 2 c")
}
