// SPDX-License-Identifier: Apache-2.0

// Package carry takes the database's part of a Compose project from one copy of its files to another, and leaves the rest of that
// copy as it is. The deploy script needs that, because the compose files and .env also hold the application's release, which each
// machine has for itself.
//
// Start with carry.go. part.go finds what belongs to the database, package composetext and envtext.go edit the two kinds of files, and
// command.go is the command that the script runs.
package carry
