// SPDX-License-Identifier: Apache-2.0

package agent

// The cluster's history shows the outage of each election. But a primary can also stop serving and go on in the same
// epoch: its container or its Postgres restarts, or its lease lapses for a while. Clients notice that just the same. So
// the primary times these interruptions itself, and afterwards proposes them to raft, one at a time. No decision depends
// on them.

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

type interruptionHost interface {
	effects
	serves() bool
	admitsClients() bool
	leaseValid() bool
}

// interruptionJob finds the outages that this primary ends itself, without an election.
type interruptionJob struct {
	*core
	host interruptionHost

	servedIn cluster.Epoch             // the last epoch in which this process has admitted clients
	servedAt time.Duration             // when it last served
	cause    cluster.InterruptionCause // why it has not since then; empty: it serves
	unsent   []endedInterruption       // those that raft has not applied yet, oldest first
	// after is the raft index of the last recorded interruption, which unsent[0] is to follow. Raft rejects a proposal
	// that names another one, so repeating it is harmless.
	after uint64
}

// endedInterruption is an interruption that is over.
type endedInterruption struct {
	cause cluster.InterruptionCause
	at    time.Duration // when it ended
	took  time.Duration // zero: unknown
}

const (
	// lapseQuiet is how long a lease must hold before its lapses are recorded: the entries would add to an overload.
	lapseQuiet = time.Minute
	unsentMax  = 32 // further ones are dropped
)

// track notices when this primary stops and resumes serving. It is called after each step.
func (j *interruptionJob) track() {
	if j.st == nil || !j.isPrimary() {
		return
	}
	hasServed := j.servedIn == j.epoch()
	switch {
	case !hasServed && !j.host.admitsClients():
		return
	case !hasServed:
		j.onFirstService()
	case !j.host.admitsClients():
		j.cause = cluster.PostgresRestarted
	case !j.host.leaseValid():
		j.cause = cmp.Or(j.cause, cluster.LeaseLapsed)
	default:
		if j.cause != "" {
			j.endInterruption(j.cause, j.now-j.servedAt)
		}
		j.cause = ""
		j.servedAt = j.now
	}
	j.proposeOldest()
}

// onFirstService is called when this process first serves in an epoch. If an earlier process has served in it, the
// container's restart was an interruption.
func (j *interruptionJob) onFirstService() {
	*j = interruptionJob{core: j.core, host: j.host, servedIn: j.epoch(), servedAt: j.now}
	if j.st.Epoch().Served == 0 {
		return
	}
	var took time.Duration // known only if that process shut Postgres down
	if j.opt.StoppedFor > 0 {
		took = j.opt.StoppedFor + j.now - j.opt.Start
	}
	j.endInterruption(cluster.NodeRestarted, took)
}

// onSessionsEnded records the end of a gateway's sessions, unless this node has lost its role meanwhile.
func (j *interruptionJob) onSessionsEnded(cause cluster.InterruptionCause) {
	if j.st != nil && j.isPrimary() && j.servedIn == j.epoch() {
		j.endInterruption(cause, 0)
	}
}

// endInterruption queues an interruption that ends now, if the cluster's version records them.
func (j *interruptionJob) endInterruption(cause cluster.InterruptionCause, took time.Duration) {
	if len(j.unsent) == 0 {
		j.after = j.st.LastInterruption()
	}
	if j.st.Level >= cluster.LevelInterruptions && len(j.unsent) < unsentMax {
		j.unsent = append(j.unsent, endedInterruption{cause, j.now, took})
	}
}

// proposeOldest repeats the oldest proposal until it is applied: after an outage, raft may have no leader yet.
func (j *interruptionJob) proposeOldest() {
	oldestIsApplied := len(j.unsent) > 0 && j.after != j.st.LastInterruption()
	if oldestIsApplied {
		j.unsent = j.unsent[1:]
		j.after = j.st.LastInterruption()
	}
	if len(j.unsent) == 0 || !j.host.serves() {
		return
	}
	oldest, newest := j.unsent[0], j.unsent[len(j.unsent)-1]
	lapsedLately := newest.cause == cluster.LeaseLapsed && j.now < newest.at+lapseQuiet
	if lapsedLately {
		return
	}
	j.host.propose("resumed", cluster.Command{Resumed: &cluster.Resumed{
		After: j.after,
		Epoch: j.servedIn,
		Cause: oldest.cause,
		ForMS: (oldest.took + time.Millisecond - 1).Milliseconds(), // rounded up, because zero means unknown
		AgoMS: (j.now - oldest.at).Milliseconds(),
	}})
}
