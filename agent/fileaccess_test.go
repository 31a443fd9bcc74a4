// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestStatusNamesDeniedFiles(t *testing.T) {
	l := newPrimary(t)
	l.step(FilesSeen{Denied: []string{"/data/a\x1b.bak"}})
	const want = `"/data/a\x1b.bak"`
	if got := troubleOf(l.m.Status()); !strings.Contains(got, want) {
		t.Errorf("the trouble is %q", got)
	}
	l.step(ArchivedSeen{Incomplete: "a gap"})
	if s := l.m.Status(); troubleOf(s) != "a gap" || !strings.Contains(fmt.Sprint(s.Problems), want) {
		t.Errorf("with another trouble: %q, %q", troubleOf(s), s.Problems)
	}
	l.step(FilesSeen{})
	if got := l.m.Status().Advice; len(got) > 0 {
		t.Errorf("without the file: %q", got)
	}
}

// TestBlockedRewind: if a clone does not get around the file either, removing it costs only a rewind.
func TestBlockedRewind(t *testing.T) {
	l := newStandby(t)
	other := errors.New("something else")
	for i, c := range []struct {
		kind   TaskKind
		err    error
		clones bool
	}{
		{TaskRewind, ErrFileAccess, true}, {TaskClone, other, false}, {TaskRewind, ErrFileAccess, false},
		{TaskRewind, other, true}, {TaskClone, other, true},
	} {
		l.m.onForegroundFailed(&runningTask{Kind: c.kind, Epoch: l.m.epoch(), Limit: time.Hour}, Done{Err: c.err})
		if l.m.node.noRewind != c.clones {
			t.Fatalf("after failure %d, a clone is next: %t", i+1, l.m.node.noRewind)
		}
	}
}
