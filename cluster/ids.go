// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"strings"
)

// NodeName is the stable name of a node: its hostname, unless PGQUORUM_NODE is set.
type NodeName string

// NodeNameRule states the rule for node names, for error messages.
const NodeNameRule = "must be 1 to 63 lower-case letters, digits and dashes, with no dash at either end"

// Valid reports whether a node may have this name.
func (n NodeName) Valid() bool {
	const most, letters = 63, "abcdefghijklmnopqrstuvwxyz0123456789"
	return n != "" && len(n) <= most && strings.Trim(string(n), letters+"-") == "" && n[0] != '-' && n[len(n)-1] != '-'
}

// MaxNodes is the maximum number of nodes in a cluster.
const MaxNodes = 9

// Incarnation is the random identity of one volume (PROTOCOL 1.3). It is also the node's id in raft. A node that gets
// an empty volume keeps its name, but has lost its votes and its WAL, so it must count as another member. Zero means
// none.
type Incarnation uint64

func (i Incarnation) String() string { return fmt.Sprintf("%016x", uint64(i)) }

// Epoch numbers the terms of office of primaries (PROTOCOL 1.4). Zero means before the first.
type Epoch uint64

// SystemID is the system identifier in pg_control: the identity of one Postgres cluster. Zero means none.
type SystemID uint64

// NameOf normalises a container name to a node name. Docker allows capitals and underscores; node names have neither.
// The result need not be Valid.
func NameOf(word string) NodeName {
	label := strings.Trim(strings.ToLower(word), "_")
	if label == "" {
		return NodeName(word) // not "no node", which means any
	}
	return NodeName(strings.ReplaceAll(label, "_", "-"))
}
