// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// nodeState is what the machine knows about its own Postgres and its place in the cluster. Facts are grouped by how long they
// hold. What belongs to an epoch, an election or one run of Postgres is forgotten together, as one value.
type nodeState struct {
	epochState
	electionState
	runState
	upstream upstream

	// The data directory.
	disk        cluster.DiskKind
	system      cluster.SystemID
	alternate   cluster.Upgraded // the other complete data directory, if there is one (PROTOCOL 20.7)
	diskTL      cluster.Timeline // in the control file
	highestTL   cluster.Timeline // in pg_wal
	base        cluster.History  // of the founder's data
	initialized bool             // the founder's data are ready
	end         walEnd
	floor       cluster.Position // what this node must have again before its position counts (PROTOCOL 8.4)
	copy        copyState

	// Since PID 1 started.
	ran                 bool             // Postgres has run
	fenceTook           time.Duration    // the last time
	primaryEnd          cluster.Position // the furthest position that any primary has reported
	lastPrimaryTimeline cluster.Timeline // the last one on which this node was the primary
	trouble             string           // what an operator has to know
	taskFailure         string           // which task failed last, until one succeeds
	initFailed          string           // why the first initialisation failed
	exitReason          string           // why Postgres last ended by itself, until it serves or streams again
	oomKilled           bool             // and that was the OOM killer

	upgradeError       string // why the last upgrade here failed
	replicationBlocker string // what keeps other nodes from this Postgres; an election needs that after Postgres has ended
	noLogin            string // why its pg_hba.conf rejects every client
}

// recordExit records why Postgres exited.
func (n *nodeState) recordExit(e Exited) {
	n.exitReason, n.refusedRecord, n.oomKilled = e.Why, e.Refused, e.OutOfMemory
}

// runState is what belongs to one run of Postgres.
type runState struct {
	gate                gateState
	gateTask            uint64         // the task that moves the gate
	retainedWAL         []cluster.Kept // WAL for members that are away
	readersBlockedUntil time.Duration  // till when this standby keeps readers out (PROTOCOL 12.12)
	retentionReason     string         // why WAL is kept for nobody
	connExhaustion      string         // why no new client gets in
	connHolder          string         // and who has most of them
	loggedUnresponsive  bool           // the log warns that Postgres is of no use
}

// copyState is what has become of the last rewind or clone.
type copyState uint8

const (
	copyStreams   copyState = iota // it streams, or there was none: the directory that it has replaced may still be there
	copyNew                        // it has not run yet
	copyRan                        // it has run, and has not streamed yet
	copyConfirmed                  // the directory that it has replaced was deleted
)

// walEnd is where this node's WAL ends, and how far that can be relied on.
type walEnd struct {
	pos     cluster.Position
	quality endQuality
	crashed bool // no shutdown record shows that nothing is missing behind pos
}

type endQuality uint8

const (
	endUnknown    endQuality = iota // it has not been read, or may have moved since
	endClaimed                      // the data are not consistent yet: pos is good enough to attach a new copy, but not for an election
	endKnown                        // pos is where it ends
	endUnreadable                   // the files do not show it: it is read again once Postgres has run
	endForeign                      // the data are on a timeline that no election assigned, or that began too early
)

func walEndOf(r Result) walEnd {
	e := walEnd{pos: r.Position, quality: endUnreadable, crashed: r.Crashed}
	switch {
	case r.Known:
		e.quality = endKnown
	case r.Claim:
		e.quality = endClaimed
	}
	return e
}

func (e *walEnd) known() bool { return e.quality == endKnown }

// invalidate marks the position as stale, because the WAL may have changed. A defect of the data stays recorded.
func (e *walEnd) invalidate() {
	if e.quality == endKnown || e.quality == endClaimed {
		e.quality = endUnknown
	}
}

// retryUnreadable has an unreadable end read again: Postgres has run, and may have left files that show it.
func (e *walEnd) retryUnreadable() {
	if e.quality == endUnreadable {
		e.quality = endUnknown
	}
}

// copying reports whether this node's data are a copy that has not streamed yet.
func (n *nodeState) copying() bool { return n.copy == copyNew || n.copy == copyRan }

// requireInspection has the data directory inspected again, because a failed task may have changed it.
func (n *nodeState) requireInspection() {
	n.disk = cluster.DiskUnknown
	n.end.invalidate()
}

// upstream is the server that this node's Postgres follows, or asks to follow (PROTOCOL 5.5).
type upstream struct {
	state upstreamState

	// Until it agrees.
	attachAttempts int           // since the end of WAL was read
	requestedAt    time.Duration // the last time; zero: not yet

	// Once it has agreed.
	ok   cluster.AttachOK
	host string

	// Once the order was given.
	epoch          cluster.Epoch // in which the upstream was set
	boot           cluster.Boot  // of the upstream's PID 1
	since          time.Duration
	silentAt       time.Duration // since when replay has wanted WAL and nothing has streamed; zero: not now
	silentAttempts int           // consecutive upstream settings that brought no WAL
}

type upstreamState uint8

const (
	upParked    upstreamState = iota // the upstream file names nobody
	upRequested                      // parked, and a question is on its way
	upAgreed                         // parked, and the upstream lets us follow from our present end of WAL
	upSet                            // the upstream file names it, or is about to
	upBroken                         // as ordered, but it brings no WAL, or its PID 1 is another one now
)

// attached is the epoch in which the upstream file was set, or zero if it is parked.
func (u *upstream) attached() cluster.Epoch {
	if u.state == upSet || u.state == upBroken {
		return u.epoch
	}
	return 0
}

// park drops the upstream, and an agreement on an end of WAL that is no longer current. A pending attach request may still be answered.
func (u *upstream) park() {
	u.attachAttempts = 0
	if u.state != upRequested {
		u.state = upParked
	}
}

// withdraw forgets an agreement of an earlier phase.
func (u *upstream) withdraw() {
	if u.state == upAgreed {
		u.state = upParked
	}
}

// newEpoch forgets everything but a set upstream, which is in force until the upstream file is parked.
func (u *upstream) newEpoch() {
	state := upParked
	if u.attached() != 0 {
		state = upSet
	}
	*u = upstream{state: state, epoch: u.epoch, boot: u.boot, since: u.since, silentAt: u.silentAt}
}

func (u *upstream) agree(ok cluster.AttachOK, host string) {
	u.state, u.ok, u.host = upAgreed, ok, host
}

func (u *upstream) set(e cluster.Epoch, boot cluster.Boot, now time.Duration) {
	u.state, u.epoch, u.boot, u.since, u.silentAt = upSet, e, boot, now, 0
}

// fail marks the upstream as broken, so that it is set again.
func (u *upstream) fail() {
	if u.state == upSet {
		u.state = upBroken
	}
}

// epochState is what belongs to one epoch.
type epochState struct {
	// Of the primary.
	promoteTried     bool // the promotion was begun
	promotedHere     bool // the promotion is done, or Postgres was started on the epoch's timeline
	promoted         Result
	admissionLSN     cluster.LSN // what the quorum must hold before clients are admitted: R of PROTOCOL 5.7.c
	flushed          []standbyFlush
	serving          bool // clients are admitted
	cancelled        cancelledCommits
	hasCheckpoint    bool             // there is one on the epoch's timeline, so that others can be rewound to this node
	deferredAttaches []deferredAttach // questions that wait until the gate is closed
	settled          *cluster.SettleD
	leaseLost        time.Duration   // when Postgres was killed for that; zero: it was not, or was started since
	killed           bool            // a kill of Postgres has returned
	down             *cluster.PgDown // why this primary gives up the epoch; Killed: it has done so
	downAt           time.Duration   // when the leader was told last

	// Of a standby.
	incompatibility
	loggedRefusal bool             // the primary has refused our position in this epoch, and the log warns of it
	sentFlush     cluster.Position // the flushed position that the primary was told last

	analyzed cluster.Epoch // of the upgrade after which statistics were made

	failures int // failed tasks in a row
	retryAt  time.Duration
	timings  []cluster.NamedDuration
}

// incompatibility is why a standby's data cannot follow the primary. A rewind or clone resets it.
type incompatibility struct {
	diverged bool // the primary refused our position
	walGone  bool // the primary does not keep the WAL that this node needs next
	// refusedRecord: Postgres ends at a record that no standby can replay (PROTOCOL 8.6).
	refusedRecord   bool
	noRewind        bool          // a rewind has failed
	cloneFailed     bool          // the last clone has failed, so the next one takes another source
	notCloned       bool          // a clone has failed
	cloneLacksSpace bool          // it failed for lack of disk space (PROTOCOL 8.5.a)
	lossAccepted    bool          // the operator accepts that the old data may hold commits that no other node has
	mayDeleteUntil  time.Duration // a clone that begins before this time may delete the old data first
	failedWALReads  int           // consecutive failures to read the end of WAL
}

// gaveUp reports whether this primary has given up the epoch, and not only has to.
func (e *epochState) gaveUp() bool { return e.down != nil && e.down.Killed }

// electionState is what belongs to one election.
type electionState struct {
	catchUp  *cluster.CatchUp // this node is to take the last WAL from a donor
	catching bool             // the upstream file names the donor
	donor    bool             // another node asked for our WAL

	upgrade     *cluster.UpgradeOrder // the leader's order
	upgraded    *cluster.Upgraded     // what came of it
	notUpgraded string                // or why nothing did
}

// gateState is the state of the gate of a standby, which closes for a promotion.
type gateState uint8

const (
	gateOpen gateState = iota
	gateClosing
	gateClosed
	gateOpening
	gateUnknown // closing or opening has failed, so it may be either. An elected node closes it again; any other node opens it
)

// deferredAttach is an attach request that is answered once the gate is closed.
type deferredAttach struct {
	from cluster.Incarnation
	cluster.Attach
}

// onFlushed is how far another node has flushed the epoch's timeline.
type standbyFlush struct {
	inc cluster.Incarnation
	pos cluster.Position
}

// runningTask is a task that has been started.
type runningTask struct {
	Task
	began    time.Duration
	canceled bool // by this node, so its error is not a failure
}

const (
	imageCheckDelay       = 2 * time.Second // after an epoch has begun
	imageCheckInterval    = 5 * time.Minute
	imageRecheckInterval  = 15 * time.Second // while there are differences, or after a failure
	imageCheckPauseFactor = 100              // a comparison may take a hundredth of the time: with many databases it is slow
	imageRetryPauseFactor = 10               // and a tenth while it fails: a node that was slow at its start is not blind for long
	imageCheckTimeout     = 24 * time.Hour   // checking and rebuilding large indexes takes hours
	maxStatusItems        = 5                // how many differences a status carries
)

// imageState is how this image differs from the one that created the data, for example in collation versions.
type imageState struct {
	found              []string
	lacks              bool // the image lacks something that clients use
	indexCheck         cluster.Texts
	rebuild            string        // which indexes pgquorum reindex would rebuild; empty: none
	reindexRequested   bool          // an operator has requested that
	updates            []string      // advice for updating the data
	weakCommitSettings int           // how many roles, databases and functions lower synchronous_commit
	notReplicated      []string      // what standbys of this primary do not have
	checks             bool          // the result of indexCheckPending at the last image check
	amcheckCreated     bool          // this primary has created the extension with which standbys check their indexes
	progress           string        // which index is being checked or rebuilt
	failed             bool          // the last image check failed
	failure            string        // why the check keeps failing; empty after a success or a single quick failure
	took               time.Duration // how long the image check ran before it reached the first index
	next               time.Duration // when to compare again
}

// differences lists the differences for the status.
func (d *imageState) differences() []string {
	told := slices.Clone(d.found[:min(maxStatusItems, len(d.found))])
	if d.indexCheck == cluster.TextsUnchecked {
		told = append(told, "the collations of this image have another version than those that sorted the data: its indexes on texts are being checked")
	}
	return told
}

func (d *imageState) advice(primary bool) (told []string) {
	if primary {
		told = slices.Clone(d.updates[:min(maxStatusItems, len(d.updates))])
	}
	if d.progress != "" {
		told = append(told, d.progress)
	}
	if d.failure != "" {
		told = append(told, fmt.Sprintf("%s, and tries again: %.500s", cluster.NotCompared, d.failure))
	}
	return told
}

// recordImageCheckError records whether an image check completed. A single quick failure is not reported: Postgres may be starting, or busy.
func (m *Machine) recordImageCheckError(t *runningTask, err error) {
	d := &m.image
	switch {
	case err == nil:
		d.failed, d.failure = false, ""
	case t.canceled:
	case !d.failed && m.now < t.began+imageRecheckInterval:
		d.failed = true
	default:
		if d.failure == "" {
			m.log(true, cluster.NotCompared, "", err.Error())
		}
		d.failed, d.failure = true, err.Error()
	}
}
