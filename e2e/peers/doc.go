// SPDX-License-Identifier: Apache-2.0

// Package peers runs pgquorum and comparable HA systems, injects faults, and writes docs/reference/benchmarks.md.
//
// Start with systems.go, which describes each system's containers and how clients connect. All run the image of
// image/Dockerfile, and so the same Postgres. cluster.go starts and stops a system, faults.go has the faults, and
// redundancy.go waits for the recovery from them. TestBenchPeers in package bench fills a Run (run.go), from which
// page.go and plot.go generate the comparison.
package peers
