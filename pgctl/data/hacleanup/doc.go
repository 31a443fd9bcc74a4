// SPDX-License-Identifier: Apache-2.0

// Package hacleanup removes from an adopted data directory what its previous HA manager left behind and what would keep
// the server from starting, fill its disk or lock clients out (PROTOCOL 9.3.e). Start with Clear in clear.go.
//
// It recognises Patroni, pg_auto_failover and repmgr. Nothing is lost: a removed setting stays in its file as a
// comment, and Clear reports every change.
package hacleanup
