// SPDX-License-Identifier: Apache-2.0

// Package cli implements the commands that an operator runs in a node's container. Start with client.go: they are
// clients of the node's local socket, whose file mode authorizes them.
//
//   - command.go finds a command's handler. operation.go runs all those that only send a request, and progress.go shows
//     what it waits for.
//   - The other commands have a file of their name: backendclient.go, backup.go, ca.go, completion.go, config*.go,
//     demote.go, discarded.go, doctor.go, health.go, history.go, psql.go, reinit.go, report.go, status*.go, store.go
//     and verify.go.
//   - render*.go, gateways.go and startsteps.go print the parts of the status. format.go and json.go are for all output.
//
// A command takes a Call and returns the exit code. It reads nothing else of its process, so that tests can run it;
// only doctor and psql also inspect the container. docs/reference/commands.md shows the output and exit codes.
package cli
