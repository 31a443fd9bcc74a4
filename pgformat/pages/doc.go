// SPDX-License-Identifier: Apache-2.0

// Package pages finds the pages of tables and indexes that Postgres would refuse to read (PROTOCOL 24.1). Start with
// page.go. Whether such a page is damage, the callers decide: Postgres may be about to overwrite it.
// plain.go tells whether pg_checksums may rewrite a data directory, and unlogged.go has the files of unlogged relations.
package pages
