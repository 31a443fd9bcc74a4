// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"encoding/json"
	"fmt"
	"net"
	"net/netip"

	"github.com/pgquorum/pgquorum/cluster"
)

// A certificate proves only that a peer knows the secret. Its volume may still belong to another cluster, or be an
// outdated copy, and its program may be too old. So each side of a link first sends a Hello, by which the other decides
// whether to accept it.
//
// An "incarnation" is the random id of a node's volume. A "boot" is one start of its PID 1, with a random id too: a
// copy of a volume lacks the boots that came after it was made (PROTOCOL 1.13).

// protocolVersion changes when an old node could misread a new one. Programs that are older than levels (cluster.Level)
// send 1: nothing keeps their replicated state the same as that of later ones.
const protocolVersion = 2

// Hello is the first frame in both directions of every connection (PROTOCOL 2). The owner fills in what it knows of
// its node; the fields at the end are the transport's, which sets them for each connection.
type Hello struct {
	Name       cluster.NodeName    `json:"name"`
	Cluster    string              `json:"cluster"`          // cluster id; empty before there is one
	Former     []string            `json:"former,omitempty"` // the clusters from which the sender's was recovered (9.10)
	Node       cluster.Incarnation `json:"incarnation"`
	Boot       cluster.Boot        `json:"boot"`
	Boots      []cluster.Boot      `json:"boots"`        // of the volume, since the last one that it knew to be registered
	HostBootID string              `json:"host_boot_id"` // of the host's kernel
	PID1       bool                `json:"pid1"`         // the sender is PID 1 of a PID namespace of its own
	Needs      cluster.Program     `json:"needs"`        // the oldest program that may join the sender's cluster
	Address    string              `json:"address"`      // host:port at which others reach the sender
	cluster.Program

	Reached map[cluster.NodeName]string `json:"reached,omitempty"` // where the sender last reached other nodes (9.16)

	Machine string `json:"machine,omitempty"` // the sender's PGQUORUM_MACHINE (9.16.b)

	Demoted *cluster.Demotion `json:"demoted,omitempty"` // the end of the sender's last cluster (23.13)

	DataMount json.RawMessage `json:"data_mount,omitempty"` // what the sender knows of a swapped project's data mount (9.19)

	Secret     string `json:"secret,omitempty"`      // the fingerprint of the sender's current one (9.17)
	GatewayKey string `json:"gateway_key,omitempty"` // likewise

	Protocol  int    `json:"protocol"`
	HeldTwice bool   `json:"held_twice"` // the sender's watchdog holds this connection's socket too (6.2.b)
	Local     string `json:"local"`      // the sender's view of this connection's two ends
	Remote    string `json:"remote"`
	Refused   string `json:"refused,omitempty"` // why the sender refuses the link
	Removed   bool   `json:"removed,omitempty"` // the receiver's volume was removed from the cluster for good

	Mismatch cluster.Mismatch `json:"mismatch,omitempty"` // set with Refused, from the sender's point of view
}

// RemovedError means that a volume belongs to a removed member. Options.Accept returns it, and the peer is told.
type RemovedError struct{ Why string }

func (e *RemovedError) Error() string { return e.Why }

// MismatchError means that the volumes of two nodes do not belong to one cluster. Options.Accept returns it, and the
// peer is told.
type MismatchError struct {
	Mismatch cluster.Mismatch
	Why      string
}

func (e *MismatchError) Error() string { return e.Why }

func parseHello(b []byte) (Hello, error) {
	var h Hello
	if err := json.Unmarshal(b, &h); err != nil {
		return Hello{}, fmt.Errorf("read hello: %w", err)
	}
	if h.Protocol != protocolVersion {
		return Hello{}, refusal{fmt.Errorf("%s runs version %s, which cannot run beside this one: stop all nodes, then start them with one image", h.Name, h.Version)}
	}
	if h.Name == "" {
		return Hello{}, fmt.Errorf("read hello: no node name")
	}
	return h, nil
}

// addressesAgree compares both ends' views. A proxy or a translated address in between can die alone, so that the end
// of such a link proves nothing about the node (PROTOCOL 6.3).
func addressesAgree(c net.Conn, peer Hello) bool {
	return sameAddress(c.LocalAddr().String(), peer.Remote) && sameAddress(c.RemoteAddr().String(), peer.Local)
}

func sameAddress(a, b string) bool {
	x, errX := netip.ParseAddrPort(a)
	y, errY := netip.ParseAddrPort(b)
	if errX != nil || errY != nil {
		return false
	}
	return x.Port() == y.Port() && x.Addr().Unmap().WithZone("") == y.Addr().Unmap().WithZone("")
}
