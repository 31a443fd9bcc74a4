// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	prewarmLimit       = 20 * time.Second
	prewarmLimitAtStop = 2 * time.Second // Docker kills a container after 10 s
)

// handoverKind is the occasion of a handover.
type handoverKind uint8

const (
	handoverByElection handoverKind = iota // a failover or rollback on command, in which the raft leader only awaits the election
	handoverRequested
	handoverScheduled
	handoverForStop       // PROTOCOL 10.2
	handoverForRestart    // 22.3
	handoverInPlace       // 22.3: the primary restarts in its epoch
	handoverForForgery    // 3.8
	handoverForSpace      // 12.11.b
	handoverForDamage     // 24.5
	handoverForUpgrade    // 20.5: the target is only the standby that has to be close, or this node if there is none (20.15)
	handoverForRestore    // 25.4
	handoverForSlowness   // 26.6
	handoverForClosedPort // 10.8: nobody can connect, but standbys still stream
	handoverForCutOff     // 10.8: nobody can connect, and no standby streams
)

// handoverPolicy is how a kind of handover weighs clients and data against time.
type handoverPolicy struct {
	reason    string        // for the log and the history
	unhurried bool          // gateways prepare (10.1.h), and open transactions get the configured drain
	prewarm   time.Duration // how long the target may fill its cache (10.1.a)
	abrupt    bool          // Postgres is killed, because a checkpoint or a shutdown could take minutes (26.7)
	avoids    losses        // it does not take place at this price
}

var handoverPolicies = [...]handoverPolicy{
	handoverRequested:     {reason: "an operator requested it", unhurried: true, prewarm: prewarmLimit, avoids: lossOfSlots},
	handoverScheduled:     {reason: "an operator scheduled it", unhurried: true, prewarm: prewarmLimit, avoids: lossOfSlots},
	handoverForStop:       {reason: "its container was stopped", unhurried: true, prewarm: prewarmLimitAtStop},
	handoverForRestart:    {reason: "a rolling restart", unhurried: true, prewarm: prewarmLimit},
	handoverInPlace:       {reason: "a rolling restart", unhurried: true},
	handoverForForgery:    {reason: "an acknowledgement was forged"},
	handoverForSpace:      {reason: "its disk was nearly full"},
	handoverForDamage:     {reason: damageReason, avoids: anyLoss},
	handoverForUpgrade:    {reason: "stopped for an upgrade"},
	handoverForRestore:    {reason: "stopped for a restore"},
	handoverForSlowness:   {reason: cluster.WasSlow, abrupt: true, avoids: anyLoss},
	handoverForClosedPort: {reason: cluster.WasUnreachable, avoids: anyLoss},
	handoverForCutOff:     {reason: cluster.WasUnreachable, abrupt: true, avoids: anyLoss},
}

// handoverOrder is what a handover is to do.
type handoverOrder struct {
	kind    handoverKind
	target  cluster.Incarnation
	figures string           // that support the reason
	drain   time.Duration    // how long open transactions may go on; zero: the default of its kind
	request *cluster.Request // nil: nobody waits for an answer
	from    cluster.Incarnation
}

func (o *handoverOrder) policy() handoverPolicy { return handoverPolicies[o.kind] }

func (o *handoverOrder) reason() string {
	if o.figures != "" {
		return o.policy().reason + ": " + o.figures
	}
	return o.policy().reason
}

// avoids reports whether a loss calls the handover off.
func (o *handoverOrder) avoids(l losses) bool {
	if o.request != nil && o.request.MayLoseSlots {
		l &^= lossOfSlots
	}
	return o.policy().avoids.include(l)
}

// checkpointTask is the task of PROTOCOL 10.1.a.
func (o *handoverOrder) checkpointTask() Task {
	prewarm := o.policy().prewarm
	return Task{Kind: TaskCheckpoint, Peer: o.target, Repair: o.avoids(lossOfUnlogged), Patience: prewarm, Limit: time.Minute + prewarm}
}

// resignation asks for the election.
func (o *handoverOrder) resignation(e cluster.Epoch, self cluster.Incarnation) *cluster.PgDown {
	switch o.kind {
	case handoverForUpgrade:
		return &cluster.PgDown{Epoch: e, Why: o.reason(), Cause: cluster.CauseUpgrade, Target: self}
	case handoverForRestore:
		return &cluster.PgDown{Epoch: e, Why: o.reason(), Cause: cluster.CauseRestore, Target: o.target}
	case handoverForSlowness, handoverForCutOff: // with this cause, the election does not wait for this node
		return &cluster.PgDown{Epoch: e, Why: cluster.HandedOver + o.reason(), Cause: cluster.CausePgDown}
	default:
		return &cluster.PgDown{Epoch: e, Why: cluster.HandedOver + o.reason(), Cause: cluster.CauseSwitchover, Target: o.target}
	}
}
