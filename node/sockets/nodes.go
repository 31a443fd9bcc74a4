// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// NameFile is the file in a node's socket directory that holds the node's name.
const NameFile = "pgquorum-node"

const sharingAdvice = "give each node PGQUORUM_SHARE_SOCKETS=on, this gateway's version, user and PGPORT, and a volume at /var/run/postgresql, " +
	"and mount that volume under the node's name in PGQUORUM_GATEWAY_SOCKETS"

// Nodes are the nodes whose socket directories a gateway's container has. Each directory has the name of its node's
// Compose service, which is often the node's own. The methods take either name.
type Nodes struct {
	Dir     string                  // has a directory for each
	Primary func() cluster.NodeName // empty while clients have to wait
}

// names returns the names of the directories.
func (n Nodes) names() (names []cluster.NodeName) {
	entries, _ := os.ReadDir(n.Dir) // Clients.Start reports an error
	for _, e := range entries {
		names = append(names, cluster.NodeName(e.Name()))
	}
	return names
}

// directoryOf returns the name of a node's directory, or the node's own name if it has none.
func (n Nodes) directoryOf(node cluster.NodeName) cluster.NodeName {
	if fsinfo.HasEntry(filepath.Join(n.Dir, string(node))) {
		return node
	}
	for _, directory := range n.names() {
		owner, _ := os.ReadFile(filepath.Join(n.Dir, string(directory), NameFile)) // missing until the node has started
		if string(owner) == string(node) {
			return directory
		}
	}
	return node
}

func (n Nodes) path(node cluster.NodeName, socket string) string {
	return filepath.Join(n.Dir, string(n.directoryOf(node)), socket)
}

// isMounted reports whether a node runs on this machine.
func (n Nodes) isMounted(node cluster.NodeName) bool { return fsinfo.HasEntry(n.path(node, "")) }
