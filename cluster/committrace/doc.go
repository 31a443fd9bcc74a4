// SPDX-License-Identifier: Apache-2.0

// Package committrace has the terms in which a gateway asks a node about an unanswered commit (PROTOCOL 17.6 to 17.10).
// Start with committrace.go.
package committrace
