// SPDX-License-Identifier: Apache-2.0

// Package cli implements the commands that an operator runs in a node's container. Start with client.go: they are
// clients of the node's local socket, whose file mode authorizes them. Most commands have a file of their name;
// operation.go runs all those that send a request, and progress.go shows what it waits for.
//
// A command takes a Call and returns the exit code. It reads nothing else of its process, so that tests can run it;
// only doctor and psql also inspect the container. docs/reference/cli.md shows the output and exit codes.
package cli
