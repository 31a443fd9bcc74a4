// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestTimelineHasNoGaps: the steps add up to the whole time, also if they repeat or last less than a millisecond.
func TestTimelineHasNoGaps(t *testing.T) {
	const step = 700 * time.Microsecond
	var line timeline
	line.advance(0, "of an earlier outage")
	line.advance(time.Second, "")
	now := 2 * time.Second
	for _, name := range []string{"a", "b", "a", "c", "d"} {
		line.advance(now, name)
		now += step
	}
	want := []cluster.NamedDuration{{Name: "a", MS: 1}, {Name: "b", MS: 1}, {Name: "c", MS: 0}, {Name: "d", MS: 11}}
	if got := line.timings(now + 10*time.Millisecond); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// TestOutageBeginsWithTheDeath: the time since the primary's last status is not part of the outage, unless that status
// was overdue.
func TestOutageBeginsWithTheDeath(t *testing.T) {
	for silence, want := range map[time.Duration]int64{150 * time.Millisecond: 0, time.Second: 1001} {
		l := newStandby(t)
		l.receiveStatuses()
		l.now += silence - time.Duration(len(l.st.Members)-2)*time.Millisecond // one more status has followed the primary's
		l.step(LinkDown{Inc: 1, Boot: bootOf(1), Out: true, Evidence: &cluster.Evidence{Boot: bootOf(1)}})
		if got := l.m.outage.lengthMS(nil); got != want {
			t.Errorf("after a silence of %s the outage has lasted %d ms, want %d", silence, got, want)
		}
	}
}
