// SPDX-License-Identifier: Apache-2.0

// Package rewindrelay lets pg_rewind read from a server whose connection slots are all taken (PROTOCOL 8.12).
//
// A WAL sender that is connected to a database runs SQL, and does not count against max_connections. But it refuses the
// extended query protocol, with which pg_rewind fetches files. The relay turns those requests into simple queries.
// It also keeps pg_rewind from copying WAL that its target has already (filelist.go). Begin with relay.go.
package rewindrelay
