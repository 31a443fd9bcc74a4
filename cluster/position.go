// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// Timeline is a Postgres timeline id. Zero means unknown.
type Timeline uint32

// LSN is a byte position in the write-ahead log. Zero means unknown.
type LSN uint64

func (l LSN) String() string { return fmt.Sprintf("%X/%X", uint32(l>>32), uint32(l)) }

// ParseLSN reads the form that Postgres prints, such as 0/16B3748.
func ParseLSN(s string) (LSN, error) {
	hi, lo, ok := strings.Cut(s, "/")
	if !ok {
		return 0, fmt.Errorf("parse lsn %q: no slash", s)
	}
	h, err := strconv.ParseUint(hi, 16, 32)
	if err != nil {
		return 0, fmt.Errorf("parse lsn %q: %w", s, err)
	}
	l, err := strconv.ParseUint(lo, 16, 32)
	if err != nil {
		return 0, fmt.Errorf("parse lsn %q: %w", s, err)
	}
	return LSN(h<<32 | l), nil
}

// Position is the end of the last complete WAL record on disk, and the timeline of that record (PROTOCOL 1.5). The
// timeline is compared first, because an LSN alone says nothing: a deposed primary may have written far beyond the
// point at which a later timeline has left its own.
type Position struct {
	Timeline Timeline `json:"timeline"`
	LSN      LSN      `json:"lsn"`
}

func (p Position) String() string { return fmt.Sprintf("%d:%s", p.Timeline, p.LSN) }

// Compare is negative when p is behind q, and zero when they are the same.
func (p Position) Compare(q Position) int {
	if c := cmp.Compare(p.Timeline, q.Timeline); c != 0 {
		return c
	}
	return cmp.Compare(p.LSN, q.LSN)
}

// HistoryEntry is one line of a timeline's history: it left Timeline at Switch.
type HistoryEntry struct {
	Timeline Timeline `json:"timeline"`
	Switch   LSN      `json:"switch"`
}

// History is the ancestry of a timeline, oldest first, as in its .history file. It does not contain the timeline
// itself.
type History []HistoryEntry
