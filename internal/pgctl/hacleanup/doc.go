// SPDX-License-Identifier: Apache-2.0

// Package hacleanup takes out of data what the cluster that they come from has left there, and what would stop their new server, fill
// its disk or keep everybody out (PROTOCOL 9.3.e). Start with Clear.
//
// It knows the traces of Patroni, pg_auto_failover and repmgr. Nothing is lost: a setting that is taken out stays in its file as a
// comment, and Clear says what it did.
package hacleanup
