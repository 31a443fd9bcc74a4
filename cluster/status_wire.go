// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"slices"
	"strings"
)

// During a rolling update, a Status goes to and comes from nodes of release 0.4.0. This file translates it, so that no
// other code knows their form. It goes when OldestPeer rises.

// wireStatus adds the keys that 0.4.0 reads, and that follow from the others.
type wireStatus struct {
	*Status
	Trouble string       `json:"trouble,omitempty"`
	Archive *wireArchive `json:"archive,omitempty"`
}

type wireArchive struct {
	*Archive
	Trouble string `json:"trouble,omitempty"`
	Answers bool   `json:"answers"` // Answered is set
}

func (s *Status) toWire() *wireStatus {
	if s == nil {
		return nil
	}
	w := &wireStatus{Status: s, Trouble: s.Problems.Trouble().Brief()}
	if s.Archive != nil {
		w.Archive = &wireArchive{Archive: s.Archive, Trouble: s.Problems.OfBackups().Trouble().Brief(), Answers: true}
	}
	return w
}

// fromWire fills in what 0.4.0 sends only as a sentence.
func (s *Status) fromWire() {
	if s == nil || s.NotCompared != "" {
		return
	}
	if i := slices.IndexFunc(s.Advice, func(line string) bool { return strings.HasPrefix(line, NotCompared) }); i >= 0 {
		s.NotCompared = s.Advice[i]
	}
}
