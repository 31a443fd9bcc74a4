// SPDX-License-Identifier: Apache-2.0

// Package upstream controls where a node streams WAL from, and fences it (PROTOCOL 1.8, 5.2.b, 5.2.d).
//
// primary_conninfo is constant: it names a libpq service, and libpq reads the service file at every connection attempt.
// So renaming one file changes the upstream, whatever state Postgres is in. File (service.go) writes that file. Parking
// is the socket that it names while the node has no upstream.
//
// Fence parks the file and terminates every WAL receiver that may have read the old one. After that the node can
// acknowledge nothing to the old upstream, and only then is Position meaningful.
//
// Unlike a change of primary_conninfo, the fence does not need the startup process. It works while replay is paused,
// delayed or blocked by a recovery conflict.
package upstream
