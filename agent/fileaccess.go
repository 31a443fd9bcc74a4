// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"fmt"
	"strings"
)

const fileAccessRemedy = "move your own files out of the data directory, or correct their owner and mode"

func (m *Machine) onFilesSeen(e FilesSeen) {
	m.fileTrouble = describeDenied(e.Denied)
	if m.fileTrouble != "" {
		m.log(true, "files are not accessible", "", m.fileTrouble+": "+fileAccessRemedy)
	}
}

func describeDenied(paths []string) string {
	if len(paths) == 0 {
		return ""
	}
	var quoted []string
	for _, path := range paths[:min(maxStatusItems, len(paths))] {
		quoted = append(quoted, fmt.Sprintf("%.300q", path))
	}
	return "postgres lacks permissions for " + strings.Join(quoted, ", ") + ", so rewinds, clones and base backups can fail"
}
