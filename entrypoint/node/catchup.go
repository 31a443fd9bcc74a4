// SPDX-License-Identifier: Apache-2.0

package node

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
)

// catchUps follows, by application name, the standbys that receive WAL while commits stall (PROTOCOL 5.1.e). One that connects
// again is sent its last segment from the start, and reports no new flush position meanwhile. On a narrow link that outlasts the
// limit of a stall, and a new primary would only have to begin it again.
type catchUps map[string]catchUp

type catchUp struct {
	sender int
	last   cluster.LSN // written, by that sender's last report; its first has the end of the standby's WAL, and later ones less

	furthest   cluster.LSN // to which any sender has advanced in this stall, so that repeating the same WAL is no progress
	advancedAt time.Duration
}

// shorten returns the part of a stall in which fewer than need standbys have got further. committed is how far commits have come.
func (all *catchUps) shorten(stall, now time.Duration, need int, senders []pgctl.Sender, committed cluster.LSN) time.Duration {
	if stall == 0 {
		*all = nil
		return 0
	}
	if *all == nil {
		*all = catchUps{}
	}
	for _, s := range senders {
		if s.SyncState == "async" { // a learner, or a WAL receiver that has not reported yet
			continue
		}
		c := (*all)[s.App]
		switch {
		case s.Flush > committed: // it holds up no commit
			c.advancedAt = now
		case s.Pid == c.sender && s.Write > max(c.last, c.furthest):
			c.furthest, c.advancedAt = s.Write, now
		}
		c.sender, c.last = s.Pid, s.Write
		(*all)[s.App] = c
	}
	var idle []time.Duration
	for _, c := range *all {
		idle = append(idle, now-c.advancedAt)
	}
	slices.Sort(idle)
	if need = max(need, 1); len(idle) < need {
		return stall
	}
	return min(stall, idle[need-1])
}
