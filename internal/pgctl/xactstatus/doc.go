// SPDX-License-Identifier: Apache-2.0

// Package xactstatus finds out whether a transaction was committed, although the primary has changed since (PROTOCOL 17).
//
// Postgres hands out a transaction's number again if the WAL that tells of it is lost. So the number alone says nothing. The message
// that the transaction has written shows whether it is still part of the history. If it is, its number is its own.
package xactstatus
