// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"fmt"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

func (m *Machine) onFilesSeen(e FilesSeen) {
	if m.fileTrouble = describeDenied(e.Denied); m.fileTrouble != "" {
		m.log(true, "files are not accessible", "", m.fileTrouble)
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
	return "postgres lacks permissions for " + strings.Join(quoted, ", ") + ", so rewinds, clones and base backups can fail: " +
		"move your own files out of the data directory, or correct their owner and mode"
}

// addFileTrouble does not let another trouble hide the files, which may be its cause.
func (m *Machine) addFileTrouble(s *cluster.Status) {
	if s.Trouble == "" {
		s.Trouble = m.fileTrouble
	} else if m.fileTrouble != "" {
		s.Advice = append(s.Advice, m.fileTrouble)
	}
}
