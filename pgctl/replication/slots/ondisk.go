// SPDX-License-Identifier: Apache-2.0

package slots

import (
	"encoding/binary"
	"os"
	"path/filepath"
)

// databaseOffset is where a slot's state file has the OID of its database, after a header of 16 bytes and the name. A
// physical slot has zero.
const databaseOffset = 16 + 64

// LogicalOnDisk lists the logical slots of a data directory, whether Postgres runs or not.
func LogicalOnDisk(pgdata string) (names []string) {
	dir := filepath.Join(pgdata, "pg_replslot")
	entries, _ := os.ReadDir(dir) // no data, no slots
	for _, e := range entries {
		state, err := os.ReadFile(filepath.Join(dir, e.Name(), "state"))
		if err == nil && len(state) >= databaseOffset+4 && binary.NativeEndian.Uint32(state[databaseOffset:]) != 0 {
			names = append(names, e.Name())
		}
	}
	return names
}
