// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// The status of a standby cluster: a copy at another site, without a primary. Its data nodes, the followers, each
// stream from a server of the first site, the source. The status lists them apart from Members, with fields of their
// own.

// followerRows is the table of a cluster that follows another server.
func followerRows(d status.Doc) [][]string {
	rows := [][]string{{"NODE", "STATE", "SOURCE", "REPLAYED", "LAG"}}
	for _, f := range d.Followers {
		lag := "-"
		if f.LagBytes != nil && f.LagMS != nil {
			lag = bytesize.Format(*f.LagBytes) + ", " + seconds(*f.LagMS)
		}
		rows = append(rows, []string{f.Name, f.State, cmp.Or(f.Source, "-"), cmp.Or(f.LSN, "-"), lag})
	}
	for _, name := range d.Witnesses {
		rows = append(rows, []string{name, status.RoleWitness, "-", "-", "-"})
	}
	return rows
}

func followerNotes(d status.Doc) string {
	var notes strings.Builder
	notes.WriteString(renderConfigNotes(status.Doc{Members: nodesOf(d)}))
	for _, f := range d.Followers {
		if !d.FollowFailure(f.Name).Serious() && f.Task != "" {
			notes.WriteString(wrap(f.Name+": ", f.Task))
		}
	}
	return notes.String()
}

// nodesOf returns the members of a cluster, or the nodes of a standby cluster in their form.
func nodesOf(d status.Doc) (all []status.Member) {
	if d.Phase != status.PhaseFollowing {
		return d.Members
	}
	for _, f := range d.Followers {
		m := status.Member{Name: f.Name, State: f.State, Linked: f.State != status.StateUnreachable, Task: f.State + ": " + f.Task, TaskNote: f.Task, Config: f.Config, DataCopy: f.DataCopy}
		if d.FollowFailure(f.Name).Serious() { // after a failed clone, it streams with its old data
			m.State = status.StateWaiting
		}
		all = append(all, m)
	}
	return all
}
