// SPDX-License-Identifier: Apache-2.0

// Package outage holds the verdict of a cluster to what a client experiences.
//
// A client logs in and commits through the gateway all the time, while one fault after the other is applied. The faults are
// not listed: they are made from the ports, processes, outputs and directories that the containers have.
//
// Start with judge.go, which is pure and has the rules. site.go starts a project, witnesses.go gathers the evidence,
// faults*.go make the faults, and play.go plays them.
package outage
