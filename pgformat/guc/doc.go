// SPDX-License-Identifier: Apache-2.0

// Package guc knows which settings of Postgres (it calls them GUCs) pgquorum manages, and reads the arguments of the
// server. It is pure. config uses it to refuse arguments with a message for the user, pgctl to start the server.
//
// Start with the table in managed.go: a setting that failover depends on is one row there.
package guc
