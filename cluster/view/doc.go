// SPDX-License-Identifier: Apache-2.0

// Package view is what a node publishes about itself and its cluster.
//
// The agent builds a View on each request (agent.Machine.View), and package node adds what only the network
// knows. Health checks, metrics and the status document all read this one value. Start with view.go; diagnose.go has
// the advice for a cluster without a quorum.
//
// A View is never cached: a frozen node would serve stale data from it. A component that must learn of a change at once
// is notified by the agent's loop instead, which compares after each step and calls a non-blocking method of
// agent.Shell.
package view
