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
	beside      cluster.Upgraded // the other complete data directory, if there is one (PROTOCOL 20.7)
	diskTL      cluster.Timeline // in the control file
	highestTL   cluster.Timeline // in pg_wal
	base        cluster.History  // of the founder's data
	initialized bool             // the founder's data are ready
	end         walEnd
	floor       cluster.Position // what this node must have again before its position counts (PROTOCOL 8.4)
	copy        copyState

	// Since PID 1 started.
	ran        bool             // Postgres has run
	fenceTook  time.Duration    // the last time
	primaryEnd cluster.Position // the furthest position that any primary has reported
	led        cluster.Timeline // the last one on which this node was the primary
	trouble    string           // what an operator has to know
	failed     string           // which task failed last, until one succeeds
	initFailed string           // why the first initialisation failed
	ended      string           // why Postgres last ended by itself, until it serves or streams again
	oomKilled  bool             // and that was the OOM killer

	lastUpgrade string // why the last upgrade here failed
	barred      string // what keeps other nodes from this Postgres; an election needs that after Postgres has ended
	noLogin     string // why its pg_hba.conf rejects every client
}

// endedBy takes note of why Postgres has ended.
func (n *nodeState) endedBy(e Exited) {
	n.ended, n.refusedRecord, n.oomKilled = e.Why, e.Refused, e.OutOfMemory
}

// runState is what belongs to one run of Postgres.
type runState struct {
	gate      gateState
	gateTask  uint64         // the task that moves the gate
	kept      []cluster.Kept // WAL for members that are away
	shutUntil time.Duration  // till when this standby keeps readers out (PROTOCOL 12.12)
	hoard     string         // why WAL is kept for nobody
	full      string         // why no new client gets in
	holder    string         // and who has most of them
	stuck     bool           // the log warns that Postgres is of no use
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

func endOf(r Result) walEnd {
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

// moved: something has changed the WAL, or may have done so. What is wrong with the data remains wrong.
func (e *walEnd) moved() {
	if e.quality == endKnown || e.quality == endClaimed {
		e.quality = endUnknown
	}
}

// ran: Postgres has run, and may have left files that show the end of WAL.
func (e *walEnd) ran() {
	if e.quality == endUnreadable {
		e.quality = endUnknown
	}
}

// copying reports whether this node's data are a copy that has not streamed yet.
func (n *nodeState) copying() bool { return n.copy == copyNew || n.copy == copyRan }

// lookAgain: a task has failed that may have changed the data directory.
func (n *nodeState) lookAgain() {
	n.disk = cluster.DiskUnknown
	n.end.moved()
}

// upstream is the server that this node's Postgres follows, or asks to follow (PROTOCOL 5.5).
type upstream struct {
	state upstreamState

	// Until it agrees.
	asks    int           // since the end of WAL was read
	askedAt time.Duration // the last time; zero: not yet

	// Once it has agreed.
	ok   cluster.AttachOK
	host string

	// Once the order was given.
	epoch     cluster.Epoch // of the order
	boot      cluster.Boot  // of the upstream's PID 1
	since     time.Duration
	silentAt  time.Duration // since when replay has wanted WAL and nothing has streamed; zero: not now
	fruitless int           // orders in a row that brought no WAL
}

type upstreamState uint8

const (
	upParked  upstreamState = iota // the upstream file names nobody
	upAsking                       // parked, and a question is on its way
	upAgreed                       // parked, and the upstream lets us follow from our present end of WAL
	upOrdered                      // the upstream file names it, or is about to
	upBroken                       // as ordered, but it brings no WAL, or its PID 1 is another one now
)

// attached is the epoch of the order in force; zero: there is none.
func (u *upstream) attached() cluster.Epoch {
	if u.state == upOrdered || u.state == upBroken {
		return u.epoch
	}
	return 0
}

// park ends an order, and an agreement on an end of WAL that is not the present one. A question may still be answered.
func (u *upstream) park() {
	u.asks = 0
	if u.state != upAsking {
		u.state = upParked
	}
}

// withdraw forgets an agreement of an earlier phase.
func (u *upstream) withdraw() {
	if u.state == upAgreed {
		u.state = upParked
	}
}

// newEpoch forgets all but an order, which is in force until the upstream file is parked.
func (u *upstream) newEpoch() {
	state := upParked
	if u.attached() != 0 {
		state = upOrdered
	}
	*u = upstream{state: state, epoch: u.epoch, boot: u.boot, since: u.since, silentAt: u.silentAt}
}

func (u *upstream) agree(ok cluster.AttachOK, host string) {
	u.state, u.ok, u.host = upAgreed, ok, host
}

func (u *upstream) order(e cluster.Epoch, boot cluster.Boot, now time.Duration) {
	u.state, u.epoch, u.boot, u.since, u.silentAt = upOrdered, e, boot, now, 0
}

// fail: the order in force has to be given again.
func (u *upstream) fail() {
	if u.state == upOrdered {
		u.state = upBroken
	}
}

// epochState is what belongs to one epoch.
type epochState struct {
	// Of the primary.
	promoteTried bool // the promotion was begun
	promotedHere bool // the promotion is done, or Postgres was started on the epoch's timeline
	promoted     Result
	flush        cluster.LSN // what the quorum must hold before clients are admitted: R of PROTOCOL 5.7.c
	flushed      []flushedBy
	serving      bool // clients are admitted
	cancelled    cancelled
	checkpoint   bool         // there is one on the epoch's timeline, so that others can be rewound to this node
	held         []heldAttach // questions that wait until the gate is closed
	settled      *cluster.SettleD
	leaseLost    time.Duration   // when Postgres was killed for that; zero: it was not, or was started since
	killed       bool            // a kill of Postgres has returned
	down         *cluster.PgDown // why this primary gives up the epoch; Killed: it has done so
	downAt       time.Duration   // when the leader was told last

	// Of a standby.
	misfit
	refused bool             // the primary has refused our position in this epoch, and the log warns of it
	seen    cluster.Position // the flushed position that the primary was told last

	analyzed cluster.Epoch // of the upgrade after which statistics were made

	failures int // failed tasks in a row
	retryAt  time.Duration
	timings  []cluster.NamedDuration
}

// misfit is why the data of a standby cannot follow the primary. A new copy has none of it.
type misfit struct {
	diverged bool // the primary refused our position
	walGone  bool // the primary does not keep the WAL that this node needs next
	// refusedRecord: Postgres ends at a record that no standby can replay (PROTOCOL 8.6).
	refusedRecord bool
	noRewind      bool          // a rewind has failed
	cloneFailed   bool          // the last clone has failed, so the next one takes another source
	notCloned     bool          // a clone has failed
	crowded       bool          // it has failed for lack of room (PROTOCOL 8.5.a)
	lossAccepted  bool          // the operator accepts that they may have commits of their own
	givenUpUntil  time.Duration // an operator allows a clone that begins before this to delete them
	badLooks      int           // how often in a row the end of WAL could not be read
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
	gateUnsure // closing or opening has failed, so it may be either. An elected node closes it again; any other node opens it
)

// heldAttach is a question that is answered later.
type heldAttach struct {
	from cluster.Incarnation
	cluster.Attach
}

// flushedBy is how far another node has flushed the epoch's timeline.
type flushedBy struct {
	inc cluster.Incarnation
	pos cluster.Position
}

// running is a task that has been started.
type running struct {
	Task
	began    time.Duration
	canceled bool // by this node: its error is no failure
}

const (
	differFirst = 2 * time.Second // after an epoch has begun
	differEvery = 5 * time.Minute
	differAgain = 15 * time.Second // while there are differences, or after a failure
	differShare = 100              // a comparison may take a hundredth of the time: with many databases it is slow
	differRetry = 10               // and a tenth while it fails: a node that was slow at its start is not blind for long
	differLimit = 24 * time.Hour   // checking and rebuilding large indexes takes hours
	differTold  = 5                // how many differences a status carries
)

// imageState is how this image differs from the one that the data were made with, for example in the versions of collations.
type imageState struct {
	found     []string
	lacks     bool // one of these is that what clients call is not there
	texts     cluster.Texts
	rebuild   string        // which indexes pgquorum reindex would rebuild; empty: none
	ordered   bool          // an operator wants that
	updates   []string      // what could be done for the data
	weak      int           // where synchronous_commit is lowered
	notCopied []string      // what standbys of this primary do not have
	checks    bool          // what the last look knew: see checking
	made      bool          // this primary has made the extension with which others check their indexes
	doing     string        // which index is being checked or rebuilt
	failed    bool          // the last look has
	blind     string        // why this node cannot look; empty: it can, or one quick failure is all
	took      time.Duration // until the first of them
	next      time.Duration // when to compare again
}

// differs is what the others are told.
func (d *imageState) differs() []string {
	told := slices.Clone(d.found[:min(differTold, len(d.found))])
	if d.texts == cluster.TextsUnchecked {
		told = append(told, "the collations of this image have another version than those that sorted the data: its indexes on texts are being checked")
	}
	return told
}

func (d *imageState) advice(primary bool) (told []string) {
	if primary {
		told = slices.Clone(d.updates[:min(differTold, len(d.updates))])
	}
	if d.doing != "" {
		told = append(told, d.doing)
	}
	if d.blind != "" {
		told = append(told, fmt.Sprintf("%s, and tries again: %.500s", cluster.NotCompared, d.blind))
	}
	return told
}

// looked notes whether a comparison came to its end. One failure is no news if the next look comes soon: Postgres may just be starting, or be busy.
func (m *Machine) looked(t *running, err error) {
	d := &m.image
	switch {
	case err == nil:
		d.failed, d.blind = false, ""
	case t.canceled:
	case !d.failed && m.now < t.began+differAgain:
		d.failed = true
	default:
		if d.blind == "" {
			m.log(true, cluster.NotCompared, "", err.Error())
		}
		d.failed, d.blind = true, err.Error()
	}
}
