// SPDX-License-Identifier: Apache-2.0

// Package password computes Postgres' stored password formats, SCRAM verifiers and MD5 hashes, so that a password can
// be set or compared without logging in.
package password
