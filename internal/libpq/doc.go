// SPDX-License-Identifier: Apache-2.0

// Package libpq keeps the connection variables of libpq out of pgquorum's own connections. Nodes often share an
// env_file with an application, and there these variables describe how the application connects.
package libpq
