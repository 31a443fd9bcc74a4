// SPDX-License-Identifier: Apache-2.0

// Package bytesize prints a number of bytes for people. Its units are powers of 1024, as in the settings of Postgres.
package bytesize
