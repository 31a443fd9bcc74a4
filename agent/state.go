// SPDX-License-Identifier: Apache-2.0

package agent

// nodeState is what the machine knows about its own Postgres, grouped by lifetime: what belongs to an epoch, an
// election or one run of Postgres is reset together, as one value. Each part is defined in the file of its job.
type nodeState struct {
	epochState
	electionState
	runState

	// Since PID 1 started.
	dataDirState
	postgresHistory
	problems
	upstream upstream
}

// epochState is reset when an epoch begins.
type epochState struct {
	retryState

	restored bool // the alternate data directory is a restore that this epoch's primary has asked for

	// Of the primary.
	promotionState
	admissionState
	syncRepState
	stepDownState
	rounds           speedRounds
	slowPrimary      slowPrimary
	closedPrimary    closedPrimary
	deferredAttaches []deferredAttach // see deferAttach
	lateTargets      int              // switchovers whose target did not catch up
	analyzed         bool             // no statistics are missing since an upgrade
	imageChecked     bool             // a TaskCheckImage has succeeded

	// Of a standby.
	incompatibility
	loggedRefusal bool // the primary has refused our position, and the log has warned of it
}

// electionState is reset when a phase or an election begins.
type electionState struct {
	catchUpState
	electionUpgrade
}

// runState is reset when Postgres exits.
type runState struct {
	suspension
	gateControl
	diagnosis
	readers            readerState
	commitProbes       commitProbes
	backgroundRetries  backgroundRetries
	loggedUnresponsive bool
}
