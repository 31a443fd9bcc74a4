// SPDX-License-Identifier: Apache-2.0

// Package logmsg translates a Postgres server message into the language of lc_messages, so that it can be recognised in
// the server log. It reads the server's gettext catalogs.
package logmsg
