// SPDX-License-Identifier: Apache-2.0

// Package drift finds the differences between a running container and its compose files with which that container can go on. Compose
// would recreate it for any difference, and the restart of a gateway disconnects its clients.
//
// The package undoes only the differences that it knows to be harmless, in a copy of the project. The deploy script then compares
// Compose's hash of that copy with the container's. So any other change restarts the container, also of a key that is unknown here.
//
// Start with drift.go, which has the rules. container.go reads what runs, service.go edits the copy, and command.go is the command
// that the script runs.
package drift
