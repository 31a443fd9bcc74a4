// SPDX-License-Identifier: Apache-2.0

// Package swap plans `pgquorum init --from`: the files that add pgquorum to the Postgres service of a Compose project. It writes
// nothing, and reads only through the function that it is given. Start with plan.go.
//
// A swap has one of two shapes. A node is in place if the user's service itself runs it (inplace.go). Otherwise that service
// becomes a gateway, with nodes behind it (override.go). A project grows from the first shape to the second.
// pasted.go writes a node in place into the user's own file, for `init --print`.
// With --hosts, machines.go names the nodes, spread.go writes what differs on each machine, and manifest.go what the deploy script reads.
// part.go adds to that which of the project's files and entries are the database's.
//
// The nodes extend the user's service, so its secrets and settings stay where they are. testdata has the result for each
// project: go test ./setup/swap -rewrite
package swap
