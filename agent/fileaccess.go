// SPDX-License-Identifier: Apache-2.0

package agent

// A file in the data directory that Postgres may not read or replace does no harm until a rewind, clone or base backup
// needs it. So the shell looks for such files regularly, and the node reports them in advance (PROTOCOL 8.13).

import (
	"fmt"
	"strings"
)

const fileAccessRemedy = "move your own files out of the data directory, or correct their owner and mode"

// onFilesSeen records the files for the status, and warns of them.
func (m *Machine) onFilesSeen(e FilesSeen) {
	m.fileTrouble = describeDenied(e.Denied)
	if m.fileTrouble != "" {
		m.log(true, "files are not accessible", "", m.fileTrouble+": "+fileAccessRemedy)
	}
}

// describeDenied names the first few paths, or returns "" if there are none.
func describeDenied(paths []string) string {
	if len(paths) == 0 {
		return ""
	}
	var quoted []string
	for _, path := range paths[:min(maxStatusItems, len(paths))] {
		quoted = append(quoted, fmt.Sprintf("%.300q", path))
	}
	return "postgres lacks permissions for " + strings.Join(quoted, ", ") +
		", so rewinds, clones and base backups can fail"
}
