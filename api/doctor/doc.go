// SPDX-License-Identifier: Apache-2.0

// Package doctor checks for what breaks Postgres in a container: low disk space, resource limits, clock skew, and
// settings that differ between nodes.
//
// Start with local.go, the checks of one container, which PID 1 runs when another node asks. cluster.go compares the
// nodes' results, and settings.go their settings, unless these are replicated (replicated.go). A failed check names
// the remedy. A check that could not run is unknown, never ok.
package doctor
