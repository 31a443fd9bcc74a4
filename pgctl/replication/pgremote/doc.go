// SPDX-License-Identifier: Apache-2.0

// Package pgremote talks to the Postgres server that a standby cluster follows (PROTOCOL 23). It creates nothing there but a
// replication slot. Start with URL.
package pgremote
