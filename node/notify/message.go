// SPDX-License-Identifier: Apache-2.0

package notify

import (
	"cmp"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// Event is the kind of a message. Receivers rely on these names.
type Event string

// The events.
const (
	Failover           Event = "failover"
	Switchover         Event = "switchover"
	NoPrimary          Event = "no_primary"
	PrimaryRestored    Event = "primary_restored"
	RedundancyLost     Event = "redundancy_lost"
	RedundancyRestored Event = "redundancy_restored"
	BackupFailed       Event = "backup_failed"
	BackupRecovered    Event = "backup_recovered"
	ConfigHeld         Event = "config_held"
	ConfigResolved     Event = "config_resolved"
	Problem            Event = "problem" // any other serious one
	ProblemResolved    Event = "problem_resolved"
)

// Message is one notification. It consists of our own sentences and of names, never of errors, which may quote data.
// Chat servers interpret keys such as type, channel and priority, so no field may have such a name.
type Message struct {
	Text     string           `json:"text"`
	Event    Event            `json:"event"`
	ID       string           `json:"id"` // the same in every attempt, on every node
	Cluster  string           `json:"cluster"`
	Project  string           `json:"project,omitempty"` // of Compose
	Node     cluster.NodeName `json:"node"`              // that noticed the event
	Time     time.Time        `json:"time"`
	Primary  cluster.NodeName `json:"primary"` // empty: none accepts writes
	Epoch    cluster.Epoch    `json:"epoch"`
	Minority bool             `json:"minority,omitempty"` // Node had no majority, so the others may have a primary

	PrimaryMachine string `json:"primary_machine,omitempty"`

	Code     cluster.ProblemCode `json:"code,omitempty"`     // with Problem and ProblemResolved
	Severity cluster.Severity    `json:"severity,omitempty"` // with Problem
}

// moment is a node's view of its cluster at one time.
type moment struct {
	*view.View
	cluster string // PGQUORUM_CLUSTER
	time    time.Time
	doc     status.Doc
}

func (m moment) has(code cluster.ProblemCode) bool { return len(m.doc.Problems.With(code)) > 0 }

func (m moment) withMachine(node string) string { return view.WithMachine(node, m.doc.MachineOf(node)) }

// message returns a message about the present. key tells it from the cluster's other messages of that event.
func (m moment) message(e Event, key, text string) Message {
	msg := Message{
		Text: cmp.Or(m.doc.Name, m.cluster) + ": " + text, Event: e, ID: fmt.Sprintf("%s-%s-%s", cmp.Or(m.doc.Cluster, m.cluster), e, key),
		Cluster: m.cluster, Project: m.Project, Node: m.Name, Time: m.time.UTC().Truncate(time.Second), Epoch: m.Epoch().Epoch,
	}
	if p := m.ServingPrimary(); p != 0 {
		msg.Primary, msg.PrimaryMachine = m.State.NameOf(p), m.Machines[p]
	}
	return msg
}
