// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// When a serving primary refuses writes, and goes on serving reads.
//
// It does so before a full disk crashes Postgres, here or on a standby that commits need. If the user has set
// PGQUORUM_COMMIT_TIMEOUT, it also does so while commits would wait for standbys for ever. If only its own disk is
// short, it prefers to hand over to a node with more space. The first row of the table whose condition holds decides.
//
// Set is the durability set. Room grades how short of space a disk is. It rises from PressureNone through
// PressureSwitchover and PressureReadOnly to PressureCritical.

// WritesView is the input of WritesTable: what a serving primary knows when it decides whether to become read-only
// (PROTOCOL 3.6, 12.11).
type WritesView struct {
	Name   NodeName
	Space  Space
	Room   DiskPressure // derived from Space
	Others []OtherMember
	K      int           // synchronous standbys that a commit needs; zero in async mode
	Paused bool          // automatic failover is off
	Stuck  time.Duration // how long commits have made no progress
	Limit  time.Duration // PGQUORUM_COMMIT_TIMEOUT; zero: none
	Lonely bool          // writes are currently refused for lack of synchronous standbys
}

// OtherMember is another reachable member of Set, as the primary sees it.
type OtherMember struct {
	Inc     Incarnation
	Name    NodeName
	Room    DiskPressure
	Free    uint64 // on the device of its WAL
	Streams bool   // so it acknowledges commits
	Fit     bool   // it is a valid switchover target
}

// Sessions selects the client sessions to terminate.
type Sessions string

// The values of Sessions.
const (
	SessionsNone    Sessions = ""
	SessionsWaiting Sessions = "waiting" // waiting for synchronous replication
	SessionsWriting Sessions = "writing" // in a write transaction that began before the primary became read-only
)

// WritesOutcome is the decision of WritesTable.
type WritesOutcome struct {
	Refuse bool // refuse new writes
	Lonely bool // for lack of synchronous standbys
	End    Sessions
	HandTo Incarnation
	Why    string // cause and remedy, for the operator
}

// WritesTable decides whether a serving primary accepts new writes.
func WritesTable() []Rule[WritesView, WritesOutcome] { return writesTable }

var writesTable = []Rule[WritesView, WritesOutcome]{
	{
		"W110", "3.6.a", "commits have waited for PGQUORUM_COMMIT_TIMEOUT: terminate their sessions and refuse new writes",
		func(v *WritesView) bool { return v.Limit != 0 && v.K > 0 && v.Stuck >= v.Limit },
		func(v *WritesView) WritesOutcome {
			return WritesOutcome{Refuse: true, Lonely: true, End: SessionsWaiting, Why: v.commitTimeoutMessage()}
		},
	},
	{
		"W120", "3.6.c", "stay read-only until enough synchronous standbys stream",
		func(v *WritesView) bool { return v.Lonely && v.streamingCount() < v.K },
		func(v *WritesView) WritesOutcome {
			return WritesOutcome{Refuse: true, Lonely: true, Why: v.commitTimeoutMessage()}
		},
	},
	{
		"W210", "12.11.b", "disk space is low here, and another node has clearly more: switch over",
		func(v *WritesView) bool {
			return v.Room >= PressureSwitchover && !v.Paused && v.switchoverTarget() != nil
		},
		func(v *WritesView) WritesOutcome {
			to := v.switchoverTarget()
			return WritesOutcome{
				Refuse: v.Room >= PressureReadOnly || v.needsFullStandby(), End: v.sessionsToTerminate(), HandTo: to.Inc,
				Why: fmt.Sprintf("%s of the disk of %s are free, and %s on %s, which takes over", v.Space.DescribeFree(), v.Name, bytesize.Format(to.Free), to.Name),
			}
		},
	},
	{
		"W220", "12.11.d", "open transactions keep writing, and a full disk would crash Postgres",
		func(v *WritesView) bool { return v.Room >= PressureCritical },
		func(v *WritesView) WritesOutcome {
			return WritesOutcome{Refuse: true, End: v.sessionsToTerminate(), Why: v.diskFullMessage()}
		},
	},
	{
		"W230", "12.11.c", "a full disk would crash Postgres",
		func(v *WritesView) bool { return v.Room >= PressureReadOnly },
		func(v *WritesView) WritesOutcome {
			return WritesOutcome{Refuse: true, End: v.sessionsToTerminate(), Why: v.diskFullMessage()}
		},
	},
	{
		"W240", "12.11.e", "commits would wait for standbys whose disks are full",
		(*WritesView).needsFullStandby,
		func(v *WritesView) WritesOutcome {
			why := fmt.Sprintf("commits need a standby, and the disk is full on %s: %s", strings.Join(v.fullStandbys(), " and on "), freeSpaceHint)
			return WritesOutcome{Refuse: true, End: v.sessionsToTerminate(), Why: why}
		},
	},
	{
		"W999", "", "accept writes", func(*WritesView) bool { return true },
		func(*WritesView) WritesOutcome { return WritesOutcome{} },
	},
}

// freeSpaceHint tells an operator how to free disk space, which itself needs a write.
const freeSpaceHint = "enlarge the volume, or delete data. `SET default_transaction_read_only = off` lets your own session write: " +
	"then TRUNCATE or DROP a table"

func (v *WritesView) diskFullMessage() string {
	return fmt.Sprintf("%s of the disk of %s are free. Writes resume automatically at %s: %s", v.Space.DescribeFree(), v.Name, v.Space.describeResumeThreshold(), freeSpaceHint)
}

// sessionsToTerminate selects the sessions to terminate before a disk fills up. For a standby's disk that is earlier:
// it has yet to replay what was written.
func (v *WritesView) sessionsToTerminate() Sessions {
	if v.Room >= PressureCritical || v.needsFullStandby() {
		return SessionsWriting
	}
	return SessionsNone
}

func (v *WritesView) commitTimeoutMessage() string {
	return fmt.Sprintf("commits had too few synchronous standbys for %s. Writes resume automatically when %d can be reached", v.Limit, v.K)
}

// streamingCount is how many members of Set acknowledge commits.
func (v *WritesView) streamingCount() int {
	n := 0
	for i := range v.Others {
		if v.Others[i].Streams {
			n++
		}
	}
	return n
}

// fullStandbys names the members of Set whose disks are full.
func (v *WritesView) fullStandbys() (names []string) {
	for i := range v.Others {
		if v.Others[i].Room >= PressureReadOnly {
			names = append(names, string(v.Others[i].Name))
		}
	}
	return names
}

// needsFullStandby reports whether commits need a standby whose disk is full.
func (v *WritesView) needsFullStandby() bool {
	full := len(v.fullStandbys())
	return full > 0 && len(v.Others)-full < v.K
}

// switchoverTarget returns the member of Set with the most free space, if it has clearly more than the primary. It
// needs enough standbys without this node, which cannot follow on a full disk; otherwise it would not even admit
// readers.
func (v *WritesView) switchoverTarget() (best *OtherMember) {
	withSpace := 0
	for _, o := range v.Others {
		if o.Streams && o.Room < PressureReadOnly {
			withSpace++
		}
	}
	if withSpace <= v.K { // one of them would be the primary
		return nil
	}
	for i := range v.Others {
		o := &v.Others[i]
		if !o.Fit || !v.hasClearlyMore(o) {
			continue
		}
		if best == nil || o.Free > best.Free {
			best = o
		}
	}
	return best
}

// hasClearlyMore reports whether a member has so much more of what the primary lacks that a switchover is worth it.
func (v *WritesView) hasClearlyMore(o *OtherMember) bool {
	// Once writes are refused, any node will do that would not soon refuse them too.
	refuses := v.Room >= PressureReadOnly
	if refuses && o.Free >= v.Space.ResumeThreshold() {
		return o.Room < PressureSwitchover
	}
	if v.Space.inodesAreScarcer() {
		return o.Room == PressureNone
	}
	return o.Room < PressureSwitchover && v.Space.WorthSwitchover(o.Free)
}
