// SPDX-License-Identifier: Apache-2.0

// Package starter starts the containers that Docker has given up because the machine lacked the address of a published port. A VPN
// may bring that address long after Docker has started, and no restart policy repeats a start that has failed.
//
// Such a container is stranded. Docker 29.0 to 29.9 also take it off the network that it was joining, and start it without that
// one the next time. So the starter remembers the networks of the containers that run.
//
// It runs in a container of its own, with Docker's socket, and in the machine's network to see its addresses. It listens nowhere, and
// takes input only from Docker. Start with decide.go. docker.go is the client, and command.go the loop.
package starter
