// SPDX-License-Identifier: Apache-2.0

// Package connlimit bounds the number of connections on a port. At the limit, a new connection evicts the oldest one of
// the address that has the most. So idle connections lock nobody out, and a flooding client only evicts its own.
package connlimit
