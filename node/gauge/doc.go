// SPDX-License-Identifier: Apache-2.0

// Package gauge measures a node's disk and load, for the comparison in cluster/speed.go (PROTOCOL 26.2). What it cannot
// measure stays zero, and counts against no node. Start with gauge.go.
package gauge
