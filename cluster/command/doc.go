// SPDX-License-Identifier: Apache-2.0

// Package command describes each command of pgquorum once. The command line with its help and completion, the reference
// pages, the HTTP bodies, the SQL functions and the gateway's list of what it never repeats all come from here.
//
// Start with Spec in spec.go, and then read the commands in manage.go. The package does no I/O: package cli has the
// commands that only read, and package operator executes the requests.
package command
