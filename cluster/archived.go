// SPDX-License-Identifier: Apache-2.0

package cluster

// Archived is how far the archive that the user's archive_command or archive_library fills is complete (PROTOCOL 12.13). The zero value
// says that the node archives, and does not know that yet.
type Archived struct {
	Timeline  Timeline `json:"timeline,omitempty"`  // of the primary that found this
	Until     LSN      `json:"until,omitempty"`     // no segment before this is owed to the archive
	Histories Timeline `json:"histories,omitempty"` // nor a history file up to this number
}
