// SPDX-License-Identifier: Apache-2.0

// Package restored prepares every replay of a backup in the same way. needs.go has the libraries and limits that the data
// depends on, and dir.go runs Postgres with them, but without the data's own configuration.
package restored
