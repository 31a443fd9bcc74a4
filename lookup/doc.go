// SPDX-License-Identifier: Apache-2.0

// Package lookup dials a host name repeatedly with a short timeout, and still connects when DNS is slower than that
// timeout.
package lookup
