// SPDX-License-Identifier: Apache-2.0

package node

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
)

// clientRetryWindow is how soon a client that gave up has usually begun its next commit.
const clientRetryWindow = 3 * time.Second

// commitStall measures how long commits have waited for synchronous replication without progress (PROTOCOL 5.1.e).
type commitStall struct {
	since      time.Duration      // the last poll at which commits advanced or none waited; 0 before the first
	committed  cluster.LSN        // how far they had come then
	standbys   map[string]catchUp // by application name; only what was seen after since
	lastWaiter time.Duration      // when a client was last seen to wait
}

// catchUp follows a standby that receives WAL while commits stall. One that connects again is sent its last segment from the
// start, and reports no new flush position meanwhile. On a narrow link that outlasts the limit of a stall, and a new primary
// would only have to begin it again.
type catchUp struct {
	sender int
	last   cluster.LSN // written, by that sender's last report; its first has the end of the standby's WAL, and later ones less

	furthest   cluster.LSN // to which any sender has advanced in this stall, so that repeating the same WAL is no progress
	advancedAt time.Duration
}

// update takes a poll of a primary whose WAL ends at end, and returns for how long fewer than need standbys have got further.
func (c *commitStall) update(now time.Duration, waiting, need int, senders []pgctl.Sender, end cluster.LSN) time.Duration {
	need = max(need, 1)
	if waiting > 0 {
		c.lastWaiter = now
	}
	flushed := flushedBy(need, senders)
	noWaiters := now > c.lastWaiter+clientRetryWindow // a client that gives up is not progress: most have a timeout
	advanced := flushed > c.committed                 // it falls when a WAL sender ends
	allFlushed := flushed >= end                      // clients wait for something else, such as synchronous_commit=remote_apply
	if c.since == 0 || noWaiters || advanced || allFlushed {
		c.since, c.committed, c.standbys = now, flushed, nil
		return 0
	}
	c.followStandbys(now, senders)
	return now - max(c.since, c.lastAdvanceOf(need))
}

// flushedBy returns the position that need synchronous standbys have on disk. A learner or pg_receivewal does not count.
func flushedBy(need int, senders []pgctl.Sender) cluster.LSN {
	var flushed []cluster.LSN
	for _, s := range senders {
		if s.SyncState == "quorum" || s.SyncState == "sync" {
			flushed = append(flushed, s.Flush)
		}
	}
	return nthHighest(need, flushed)
}

func (c *commitStall) followStandbys(now time.Duration, senders []pgctl.Sender) {
	if c.standbys == nil {
		c.standbys = map[string]catchUp{}
	}
	for _, s := range senders {
		if s.SyncState == "async" { // a learner, or a WAL receiver that has not reported yet
			continue
		}
		standby := c.standbys[s.App]
		switch {
		case s.Flush > c.committed: // it holds up no commit
			standby.advancedAt = now
		case s.Pid == standby.sender && s.Write > max(standby.last, standby.furthest):
			standby.furthest, standby.advancedAt = s.Write, now
		}
		standby.sender, standby.last = s.Pid, s.Write
		c.standbys[s.App] = standby
	}
}

// lastAdvanceOf returns the latest time since which need standbys have all got further.
func (c *commitStall) lastAdvanceOf(need int) time.Duration {
	var times []time.Duration
	for _, standby := range c.standbys {
		times = append(times, standby.advancedAt)
	}
	return nthHighest(need, times)
}

// nthHighest sorts values, and returns 0 if there are fewer than n.
func nthHighest[T cluster.LSN | time.Duration](n int, values []T) T {
	if len(values) < n {
		return 0
	}
	slices.Sort(values)
	return values[len(values)-n]
}
