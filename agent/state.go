// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// Much of what a node knows is true only for one epoch, one election or one run of Postgres. A field that outlives its
// time is a bug that shows only in a later failover. So these fields are grouped by lifetime, and each group is reset
// as one value: a new field needs only to be put into the right one. The groups are embedded, so other files write
// m.node.serving, and not m.node.epochState.admissionState.serving. A job with a type of its own (host.go) keeps such
// fields itself, and resets them in its newEpoch.

// nodeState is what the machine knows about its own Postgres. Each part is defined in the file of its job.
type nodeState struct {
	epochState
	electionState
	runState

	// These last until PID 1 exits.
	dataDirState
	postgresHistory
	problems
	upstream    upstream
	plannedStop view.PlannedStop // the last one; gateways keep more sessions after it than after a crash
}

// epochState is reset when an epoch begins, by newEpoch.
type epochState struct {
	retryState

	restored bool // the alternate data directory is a restore that this epoch's primary has asked for

	// Of the primary.
	promotionState
	admissionState
	syncRepState
	stepDownState
	unloggedState
	deferredAttaches []deferredAttach // standbys' requests that wait for the gate to close, or for the promotion
	lateTargets      int              // switchovers whose target did not catch up; each doubles the next one's wait
	analyzed         bool             // no statistics are missing since an upgrade

	// Of a standby.
	incompatibility
	loggedRefusal bool // the primary has refused our position, and the log has warned of it
}

// electionState is reset when a phase or an election begins, by newPhase.
type electionState struct {
	catchUpState
	electionUpgrade
}

// runState is reset when Postgres exits, by resetRunState.
type runState struct {
	suspension
	gateControl
	diagnosis
	writableSince      time.Duration // identifies a primary's run to the gateways; zero: it is a standby
	readers            readerState
	commitProbes       commitProbes
	backgroundRetries  backgroundRetries
	loggedUnresponsive bool // the log has warned that Postgres is stuck, and has not reported the end of that
}
