// SPDX-License-Identifier: Apache-2.0

// Package perimeter decides from where a node with PGQUORUM_TUNNEL lets clients in (PROTOCOL 12.1.e). Such a node publishes
// the port of Postgres for its standbys, and nobody else on the machines' network may gain by that. The clients of
// its own Docker networks are "inside". A gateway that is outside comes through a tunnel, which the node connects to
// Postgres from an "alias": a source address that stands for that gateway's.
//
// Start with perimeter.go, which follows the gateways. plan.go turns that into addresses for pg_hba.conf, and networks.go
// finds the container's networks.
package perimeter
