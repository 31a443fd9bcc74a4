// SPDX-License-Identifier: Apache-2.0

// Package sockets lets a gateway's container stand in for that of a server (PROTOCOL 16.40). The socket directory of each node
// on its machine is a volume that the gateway's container mounts too. That mount is the gateway's only credential here: the
// gateway key opens nothing.
//
// nodes.go finds those directories. Start with clients.go, which takes the container's own clients to the primary. loopback.go lends them the primary's
// loopback address, and relay.go leads to a primary on another machine. commands.go forwards pgquorum's commands. tls.go gets
// the server's own certificate for the clients from the network, and advice.go leads from the gateway's errors and log to the nodes.
// port.go listens only where the server does. mounts.go passes a mounted pg_hba.conf that was replaced on to them.
package sockets
