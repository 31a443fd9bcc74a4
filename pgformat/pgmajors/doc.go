// SPDX-License-Identifier: Apache-2.0

// Package pgmajors is the one table of what differs between the major versions of Postgres. Other packages ask it, and
// compare no version numbers themselves.
package pgmajors
