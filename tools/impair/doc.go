// SPDX-License-Identifier: Apache-2.0

// Package impair describes a network link that works, but badly. The simulation and the container tests both apply it.
// Tests only.
//
// Start with link.go.
package impair
