// SPDX-License-Identifier: Apache-2.0

// Package shaper makes the link or the disk of a test container work badly, and proves that. It needs root.
//
// Start with wire.go, which routes a container's packets through this process, because many kernels have no netem.
// probe.go measures the result from outside. disk.go throttles a container's writes.
package shaper
