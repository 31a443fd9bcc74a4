// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"strings"
	"time"
)

// A scrub reads all pages of a node and verifies their checksums. An invalid page is only a suspect at first, because
// Postgres may be about to overwrite it, and is damage if it is still invalid after a checkpoint. A damaged node is
// repaired by a clone. These types are what the nodes tell each other about that.

// Page names a page of a table or index, as the errors of Postgres do.
type Page struct {
	File     string `json:"file"`                    // The relation's first file, relative to the data directory.
	Block    uint32 `json:"block"`                   // Counted through all its files.
	Database string `json:"database_name,omitempty"` // Absent for a shared catalog, or if it is unknown.
	Relation string `json:"relation,omitempty"`      // Absent if the catalog cannot be read.
	Index    string `json:"index,omitempty"`         // If the relation is an index: its name, quoted for SQL.
}

// Is reports whether both are the same page, with or without names.
func (p Page) Is(q Page) bool { return p.File == q.File && p.Block == q.Block }

func (p Page) String() string {
	text := fmt.Sprintf("block %d of %s", p.Block, p.File)
	if p.Relation != "" {
		text = fmt.Sprintf("block %d of %q (%s)", p.Block, p.Relation, p.File)
	}
	if p.Database != "" {
		text += fmt.Sprintf(" in database %q", p.Database)
	}
	return text
}

// Pages is a short list of pages.
type Pages []Page

func (l Pages) String() string {
	const most = 3
	var texts []string
	for _, p := range l[:min(len(l), most)] {
		texts = append(texts, p.String())
	}
	if len(l) > most {
		texts = append(texts, "and more")
	}
	return strings.Join(texts, ", ")
}

// Scrub is what a node knows about the state of its pages (PROTOCOL 24). Times are Unix milliseconds.
type Scrub struct {
	Damage      Pages  `json:"damage,omitempty"`   // the first that were found
	Suspects    bool   `json:"suspects,omitempty"` // an invalid page is judged after the next checkpoint (24.2)
	Running     bool   `json:"running,omitempty"`  // a scrub is due or under way
	Progress    string `json:"progress,omitempty"`
	Failure     string `json:"failure,omitempty"` // why it does not advance
	HeadersOnly bool   `json:"headers_only,omitempty"`
	Ended       int64  `json:"ended,omitempty"`    // the last complete scrub of this data
	Repaired    int64  `json:"repaired,omitempty"` // when a repair made this data
	Recurred    bool   `json:"recurred,omitempty"` // the damage was found soon after that
}

// RecurrenceWindow is how long a repaired node's hardware stays suspect.
const RecurrenceWindow = 7 * 24 * time.Hour

// Repair is a node's part in the repair of damage (PROTOCOL 24.5).
type Repair struct {
	Wanted bool        `json:"wanted,omitempty"` // it is damaged, and waits only for a clean node and its turn
	Clean  bool        `json:"clean,omitempty"`  // it has just been scrubbed because of a peer's damage, and has none
	Turn   Incarnation `json:"turn,omitempty"`   // as primary: the standby that may clone it now
}

// Damaged reports whether a node is known to have a damaged page. The status may be nil.
func (s *Status) Damaged() bool { return s != nil && len(s.Scrub.Damage) > 0 }

// PageInquiry asks which invalid pages of a base backup are damage, or answers that (PROTOCOL 24.7).
type PageInquiry struct {
	ID    int64 `json:"id"`
	Pages Pages `json:"pages,omitempty"`
}
