// SPDX-License-Identifier: Apache-2.0

package notify

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/store"
)

// What has been sent to the webhook must outlast the node that sent it, or messages would be lost or repeated at each
// failover. So the ledger is one JSON value in the cluster's replicated key-value store. What a node cannot write there
// yet, it keeps in its memory.

const (
	ledgerKey = "pgquorum/notify"
	maxQueue  = 24
	maxAge    = 24 * time.Hour // of a message that is still worth sending
)

// ledger is what the cluster has reported, and has yet to deliver.
type ledger struct {
	Epoch     cluster.Epoch      `json:"epoch"`               // the last one that needs no further message; zero: the ledger is new
	Redundant bool               `json:"redundant,omitempty"` // the cluster has been redundant, so it can lose that
	Open      map[Event][]string `json:"open,omitempty"`      // the subjects of each problem that was reported and has not ended
	Queue     []Message          `json:"queue,omitempty"`     // oldest first
}

// decodeLedger reads the stored ledger. Users can write to the store, so an unreadable one counts as new.
func decodeLedger(value string) ledger {
	var l ledger
	if json.Unmarshal([]byte(value), &l) != nil {
		l = ledger{}
	}
	if l.Open == nil {
		l.Open = map[Event][]string{}
	}
	return l
}

func (l *ledger) encode() string {
	b, err := json.Marshal(l)
	if err != nil {
		panic(fmt.Sprintf("encode the notification ledger: %v", err)) // cannot happen: there are only plain values
	}
	return string(b)
}

// trim removes expired messages, and the oldest of too many. It returns them.
func (l *ledger) trim(now time.Time) (dropped []Message) {
	for len(l.Queue) > 0 && (len(l.Queue) > maxQueue || now.Sub(l.Queue[0].Time) > maxAge || len(l.encode()) > store.MaxValue) {
		dropped, l.Queue = append(dropped, l.Queue[0]), l.Queue[1:]
	}
	return dropped
}

// memory is what a node knows and the ledger may not. It is kept on the node's volume.
type memory struct {
	Done  []string `json:"done,omitempty"`  // the IDs of the last messages that this node has finished with
	Alarm *Message `json:"alarm,omitempty"` // raised without a majority, and not in the ledger yet
	Own   ledger   `json:"own"`             // of this node's own problems, while there is no cluster to keep one
}

func (m *memory) isDone(msg Message) bool { return slices.Contains(m.Done, msg.ID) }

func (m *memory) finish(msg Message) {
	m.Done = append(m.Done[max(0, len(m.Done)-maxQueue):], msg.ID)
}
