// SPDX-License-Identifier: Apache-2.0

// Package origin looks after the directory in which a single server had its data before a cluster replaced it
// (PROTOCOL 9.3.f).
//
// origin.go remembers the directory, and moves the data back. guard.go keeps other servers out of it meanwhile.
// killed.go tells a server that stops slowly from one that was killed as it stopped.
package origin
