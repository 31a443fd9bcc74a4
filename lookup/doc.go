// SPDX-License-Identifier: Apache-2.0

// Package lookup dials a name again and again, each time with a short limit, and gets through although the name servers need longer.
package lookup
