// SPDX-License-Identifier: Apache-2.0

// Package operator executes the commands that reach a node through the local socket, HTTP or SQL.
//
// Start with Service.Execute in service.go. What concerns who may write goes to the agent, where the simulation tests it.
// Changes of the configuration are in config.go, and peers.go asks and answers other nodes.
package operator
