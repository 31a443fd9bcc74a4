// SPDX-License-Identifier: Apache-2.0

// Package confsync keeps a node's configuration files in step with the cluster's configuration (PROTOCOL 21). It writes
// no file and starts no process; package pgconfig does.
//
//   - merge.go: the three-way merge of the files, the node's record of them, and the cluster's version. Start here.
//   - files.go: reads and edits postgresql.conf with its includes, postgresql.auto.conf, pg_hba.conf and pg_ident.conf.
//   - rulefiles.go: the files that pg_hba.conf and pg_ident.conf include.
//   - lastgood.go: the ways back to the last settings that worked.
//   - generated.go: finds a user's edits in the files that pgquorum generates.
//   - request.go: turns an operator's command into edits.
package confsync
