// SPDX-License-Identifier: Apache-2.0

// Package scrub searches a node's data for damaged pages (PROTOCOL 24.1 to 24.3). Start with scrubber.go, which runs in
// PID 1 and judges the invalid pages that the process of child.go finds. The agent decides what follows from damage.
package scrub
