// SPDX-License-Identifier: Apache-2.0

// Package s3 is an S3 server for tests: gofakes3, plus the signature checks, faults and quirks of real servers.
//
// Start with Server in server.go. faults.go lists the faults; their names work both in Server.Fault and in the control
// endpoint of e2e/cmd/s3, which runs in a container.
package s3
