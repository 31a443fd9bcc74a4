// SPDX-License-Identifier: Apache-2.0

// Package agent is the state machine of one node, and the loop that runs it.
//
// A Machine takes one event and a time, and returns actions: messages, proposals to raft, and tasks for Postgres. It
// never blocks, reads a clock, draws a random number or starts a goroutine, so the same code runs in the container and
// in the simulator. The rule tables of package cluster decide what to do. The machine keeps the facts that they need,
// and turns their decisions into actions.
//
// Only one task that changes Postgres, the foreground task, runs at a time, and a kill cancels it. Every task can be
// repeated, has a deadline, and ends with one Done event. Nothing in memory has to survive a crash: each step starts
// from what is observed.
//
// A few words recur in all files. The shell is what carries out the actions. The node table is the rule table by which
// each node decides about its own Postgres. An epoch is one primary's time in office, an incarnation (inc) the identity
// of a node's volume, and a boot one start of its PID 1. The durability set is the primary and its synchronous
// standbys, of which K must have a commit. "PROTOCOL 5.2" cites a rule of docs/internals/protocol.md.
//
// Start with event.go, action.go and task.go, which define the interface, and then machine.go. loop.go runs a Machine
// in the real process. Methods named on... handle an event, a message or a task's result; those named handle... an
// operator's request.
//
// Each file has one job, and defines the state of that job. A task's result is handled in the file of the job that starts
// it. A type named ...Job owns its state: it reads the core, and asks all else of its host, a short interface beside it.
// Give new work that form, of which schedule.go is a small example. The other jobs are methods of Machine, and may read
// any state. Most of their writes are in the file that defines it, apart from the resets in machine.go and postgres.go.
//
// The frame of the machine:
//
//	File                   Job                                          State
//	machine.go             Step, and what a new phase or epoch resets   Machine
//	core.go                what every job may read                      core
//	host.go                what a job may ask of the others             effects
//	state.go               the parts of Machine.node, by lifetime       nodeState
//	scheduler.go           starts tasks, routes their results           taskState, retryState
//	reconcile.go           runs the node table                          nodeDecision
//	leader.go              runs the raft leader's tables                leaderState
//	walprogress.go         when a standby last held up no commit        walProgress
//	peers.go               links, messages, evidence of death           peerSet
//	distance.go            the round trip to each peer                  distance
//	status.go              what the node publishes                      statusState
//	problems.go            what is wrong with this node                 problems
//	pace.go                when the next tick and poll are due          paceState
//	interruption.go        outages that end without an election         interruptionJob
//	timeline.go            where the time of an outage goes             timeline
//	outage.go              when the primary stopped working for clients outageJob
//	log.go                 log lines                                    statuslog.Tracker
//
// Who may write: the lease, elections and promotion:
//
//	lease.go               renews and grants leases, arms the watchdog  primaryLease, voterState, watchdogState
//	suspend.go             Postgres waits for a lease that has lapsed   suspension
//	doubt.go               this node's own stalls lengthen timeouts     doubtState
//	slowness.go            a slow fence lengthens those of a failover   slownessState
//	patience.go            timeouts that grow, and count from progress  headway
//	fence.go               promises, fencing, killing Postgres          promiseState
//	stepdown.go            a primary gives up its epoch                 stepDownState
//	election.go            eligibility, the report to the raft leader
//	catchup.go             a candidate fetches missing WAL              catchUpState
//	promote.go             promotion                                    promotionState
//	gate.go                blocks and unblocks clients                  gateControl
//	admission.go           when a new primary lets clients in           admissionState
//	syncrep.go             synchronous replication                      syncRepState
//	attendance.go          which members are gone, or not steady yet    attendance
//	forgery.go             acknowledgements that no standby has sent    commitProbes
//
// Postgres and its data:
//
//	postgres.go            polls and exits of Postgres                  postgresHistory
//	datadir.go             the data directory and its end of WAL        dataDirState
//	inplace.go             data that has changed under a node in place
//	continuity.go          WAL that was reset, or has lost its end      continuity
//	attach.go              may a standby follow this upstream?          upstream
//	upstream.go            sets and watches a standby's upstream        upstream
//	readers.go             a standby's lag, and its readers' departure  readerState
//	rejoin.go              rewind and clone                             incompatibility
//	fileaccess.go          files that Postgres may not open
//	maintenance*.go        periodic background tasks, their retries     maintenanceState, backgroundRetries
//	slots.go               physical and logical replication slots       slotState
//	space*.go              free disk space, the ballast, a full standby spaceState, fullStandby
//	readonly.go            refuses writes: full disk, missing standbys  readOnlyState
//	speed*.go              finds slow nodes, replaces a slow primary    speedJob
//	imagecheck.go          collation and extension versions             imageJob
//	staleindexes.go        indexes that standbys lack                   staleIndexes
//	backups.go             backups and the WAL archive                  backupJob
//
// Operators' requests and planned changes:
//
//	request.go             dispatches and forwards operators' requests  requestState
//	change.go              which change has to wait for which
//	pause.go               pause and resume                             pauseJob
//	recover.go             one survivor founds a new cluster            recoverJob
//	xactstatus.go          was a transaction committed?
//	firstleader.go         raft's first election after a start          firstCampaign
//	membership.go          registers, joins, adds and removes members   membershipJob
//	handover*.go           planned change of primary: kinds, losses     handover
//	handover_port.go       a primary to which nobody can connect        portJob
//	successor.go           which standby can take over
//	switchover.go          switchover on request                        handover
//	failover.go            failover on request                          handover
//	stop.go, stopguard.go  planned stop                                 stopState, stopGuardState
//	stop_pair.go           its waits in a pair of data nodes            pairStop
//	restart.go             rolling restart                              restartJob
//	schedule.go            scheduled switchover                         scheduleJob
//	reinit.go              a new clone on request                       incompatibility
//	scrub.go               orders for the search for damaged pages      scrubState
//	repair.go              the replacement of damaged data              repairState
//	keys.go                rotation of certificates and passwords       keysJob
//	upgrade*.go            major upgrade and its rollback               upgradeState, electionUpgrade
//	restore.go             the restore of a running cluster             upgradeState
//
// Package form bootstraps the cluster before there is a Machine, and package statuslog words the changes of role.
package agent
