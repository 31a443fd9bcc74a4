// SPDX-License-Identifier: Apache-2.0

// Package pgctl is everything that touches Postgres: its processes, files, settings, roles, slots, the upstream file,
// promotion, rewind and clone. It decides nothing; package agent tells it what to do.
//
// Start with Options and New (pgctl.go), then Start and Stop (server.go), which are the life of a postmaster.
// observe.go reads the status of a running one. settings.go changes the quorum (PROTOCOL 3.3.a). rewind.go and
// clone.go replace a data directory that has diverged (PROTOCOL 8).
//
// Each package below does one thing. first makes a new database, for images without scripts for it. conf writes the configuration files. proc starts and kills processes. procfs
// finds the processes of Postgres and ends some. datadir looks after the files of a data directory. wal reads the
// control file and the WAL. upstream parks and fences. gate lets clients in or keeps them out. promote promotes.
// slots decides for which members WAL is kept. tablespace looks after directories outside the data directory.
// password knows how Postgres stores passwords. versions compares the data of a running server with this image, and
// collate those of a stopped one. kit keeps the programs of one image for newer ones. discarded says what a rewind or clone takes away.
// translated knows messages of Postgres in the language of its log.
//
// All sessions use the role pgquorum_local over the unix socket. Three are kept open, so that we can still ask Postgres
// when it accepts no more connections. Everything that may block gets a session of its own.
package pgctl
