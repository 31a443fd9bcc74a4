// SPDX-License-Identifier: Apache-2.0

// Package swap plans `pgquorum init --from`: the files that turn the Postgres service of a Compose project into a gateway,
// with nodes behind it. It writes nothing, and reads only through the function that it is given. Start with plan.go.
// With --hosts, machines.go names the nodes, spread.go writes what differs on each machine, and manifest.go what the deploy script reads.
// part.go adds to that which of the project's files and entries are the database's.
//
// The nodes extend the user's service, so its secrets and settings stay where they are. testdata has the result for each
// project: go test ./setup/swap -rewrite
package swap
