// SPDX-License-Identifier: Apache-2.0

// Package application is an application that retries nothing, and judges what its database has done to it. Start with judge.go.
//
// Each [Instance] has a pool, a session that listens, and a session that competes for an advisory lock, whose holder is the leader.
// work.go has their statements. An attempt that fails is recorded and never repeated, and the next one gets a new session if it needs one.
//
// All instances run in the test's process, and each dials from the network of its own machine. So they share one clock, by which the
// judge can tell that two leaders have worked at once. [Application.Verdict] ends a round, and judges all that has happened in it.
package application
