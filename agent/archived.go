// SPDX-License-Identifier: Apache-2.0

package agent

import "github.com/pgquorum/pgquorum/cluster"

// ArchivedSeen reports the state of the archive of the user's archive_command. The machine only publishes it (PROTOCOL 12.13).
type ArchivedSeen struct {
	Archived *cluster.Archived // nil: archive_mode is off
	Trouble  string
}

func (ArchivedSeen) event() {}
