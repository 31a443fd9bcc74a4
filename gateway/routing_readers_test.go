// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"fmt"
	"testing"
)

// TestReadersShareSnapshots: a kept reader gets the server on which it can import a snapshot.
func TestReadersShareSnapshots(t *testing.T) {
	m := newMachine()
	a, b := m.target("a", false), m.target("b", true)
	gone := b
	gone.Link++
	for i, c := range []struct {
		name, from string
		snapshots  []exportedSnapshot
		want       string
	}{
		{"the first", "x", nil, "b"},
		{"its address again", "x", nil, "b"},
		{"another address", "y", nil, "c"},
		{"a new address follows a snapshot", "z", []exportedSnapshot{{from: "x", at: b}}, "b"},
		{"a pool stays together", "y", []exportedSnapshot{{from: "x", at: b}}, "c"},
		{"its own snapshot comes first", "y", []exportedSnapshot{{from: "x", at: b}, {from: "y", at: a}}, "a"},
		{"nothing else leads to the primary", "y", nil, "c"},
		{"the snapshot's server is gone", "y", []exportedSnapshot{{from: "y", at: gone}}, "c"},
	} {
		e := ClientArrived{Client: ClientID(i + 1), Door: ToStandby, From: c.from, reader: keptReader, snapshots: &c.snapshots}
		expectActions(t, m, c.name, []Event{e}, fmt.Sprintf("dial %d %s", e.Client, c.want))
	}
}

// TestJoinedReaderHasCurrentEpoch: with its neighbour's epoch, a reader would not notice a failover that has lost commits.
func TestJoinedReaderHasCurrentEpoch(t *testing.T) {
	m := newMachine()
	m.Step(ClientArrived{Client: 1, Door: ToStandby, reader: keptReader})
	m.nodes["b"].service.Epoch++
	m.latestEpoch[m.chosen]++
	if got := m.Step(ClientArrived{Client: 2, Door: ToStandby, reader: keptReader})[0].(Dial).To; got != m.target("b", true) {
		t.Errorf("it gets %+v", got)
	}
}
