// SPDX-License-Identifier: Apache-2.0

// Package sockets lets a gateway's container stand in for that of a server, when the nodes run on the same machine
// (PROTOCOL 16.40). Each node's socket directory is a volume that the gateway's container mounts too. The mount is the only
// credential: nothing here can be reached from the network, or with the gateway key.
//
// Start with clients.go, which takes the container's own clients to the primary. loopback.go lends them the primary's
// loopback address, and commands.go forwards pgquorum's commands. tls.go gets the server's own certificate for the clients
// from the network, and advice.go leads from the gateway's errors and log to the nodes.
package sockets
