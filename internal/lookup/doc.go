// SPDX-License-Identifier: Apache-2.0

// Package lookup dials a host name repeatedly with a short timeout, and still connects when DNS is slower than that
// timeout. It also looks for a peer at several addresses.
package lookup
