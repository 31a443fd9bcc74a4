// SPDX-License-Identifier: Apache-2.0

package pgsession

import "bytes"

// MayExportSnapshot reports whether a client's messages name pg_export_snapshot.
func MayExportSnapshot(b []byte) bool {
	const rest = "export_snapshot"
	for found := true; found; {
		if _, b, found = bytes.Cut(b, []byte("_")); len(b) >= len(rest) && bytes.EqualFold(b[:len(rest)], []byte(rest)) {
			return true
		}
	}
	return false
}
