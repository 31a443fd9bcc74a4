// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	// How long the target may fill its cache before the primary stops.
	prewarmLimit       = 20 * time.Second
	prewarmLimitAtStop = 2 * time.Second // Docker kills a container after 10 s
)

// handoverKind is the occasion of a handover.
type handoverKind uint8

const (
	handoverByElection    handoverKind = iota // a failover or rollback on command, in which the raft leader only awaits the election
	handoverRequested                         // pgquorum switchover
	handoverScheduled                         // the same, at a time that was set before
	handoverForStop                           // the container got SIGTERM (PROTOCOL 10.2)
	handoverForRestart                        // a rolling restart has reached the primary (22.3)
	handoverInPlace                           // likewise, but the primary restarts in its epoch
	handoverForForgery                        // commits may no longer wait for standbys (3.8)
	handoverForSpace                          // the disk is nearly full (12.11.b)
	handoverForDamage                         // pages are damaged (24.5)
	handoverForUpgrade                        // a major upgrade (20.5); the target is only the standby that has to be close, or else this node (20.15)
	handoverForRestore                        // restored data replaces the present data (25.4)
	handoverForSlowness                       // the disk or the network is slow (26.6)
	handoverForClosedPort                     // nobody can connect, but standbys still stream (10.8)
	handoverForCutOff                         // nobody can connect, and no standby streams (10.8)
)

// handoverPolicy is how a kind of handover weighs clients and data against time.
type handoverPolicy struct {
	reason    string        // for the log and the history
	unhurried bool          // gateways prepare (10.1.h), and open transactions get the configured drain
	prewarm   time.Duration // how long the target may fill its cache (10.1.a)
	abrupt    bool          // Postgres is killed, because a checkpoint or a shutdown could take minutes (26.7)
	avoids    losses        // it does not take place at this price
	copyFor   time.Duration // how long the copy of unlogged relations may be expected to take (10.11); zero: there is none
}

var handoverPolicies = [...]handoverPolicy{
	handoverRequested:     {reason: "an operator requested it", unhurried: true, prewarm: prewarmLimit, avoids: lossOfSlots | lossOfUnlogged, copyFor: shortCopy},
	handoverScheduled:     {reason: "an operator scheduled it", unhurried: true, prewarm: prewarmLimit, avoids: lossOfSlots | lossOfUnlogged, copyFor: shortCopy},
	handoverForStop:       {reason: "its container was stopped", unhurried: true, prewarm: prewarmLimitAtStop, copyFor: shortCopy},
	handoverForRestart:    {reason: "a rolling restart", unhurried: true, prewarm: prewarmLimit, avoids: lossOfUnlogged, copyFor: shortCopy},
	handoverInPlace:       {reason: "a rolling restart", unhurried: true},
	handoverForForgery:    {reason: "an acknowledgement was forged", copyFor: longCopy},
	handoverForSpace:      {reason: "its disk was nearly full", copyFor: longCopy},
	handoverForDamage:     {reason: damageReason, avoids: anyLoss, copyFor: shortCopy},
	handoverForUpgrade:    {reason: "stopped for an upgrade", copyFor: shortCopy},
	handoverForRestore:    {reason: "stopped for a restore"},
	handoverForSlowness:   {reason: cluster.WasSlow, abrupt: true, avoids: anyLoss &^ lossOfUnlogged, copyFor: shortCopy},
	handoverForClosedPort: {reason: cluster.WasUnreachable, avoids: anyLoss &^ lossOfUnlogged, copyFor: longCopy},
	handoverForCutOff:     {reason: cluster.WasUnreachable, abrupt: true, avoids: anyLoss &^ lossOfUnlogged},
}

// handoverOrder is what a handover is to do.
type handoverOrder struct {
	kind    handoverKind
	target  cluster.Incarnation
	figures string              // that support the reason
	drain   time.Duration       // how long open transactions may go on; zero: the default of its kind
	request *cluster.Request    // nil: nobody waits for an answer
	from    cluster.Incarnation // the node on which the request was made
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
	if o.request != nil && o.request.MayLoseUnlogged {
		l &^= lossOfUnlogged
	}
	return o.policy().avoids.include(l)
}

// checkpointTask fills the target's cache, and then writes the checkpoint before the shutdown (PROTOCOL 10.1.a).
func (o *handoverOrder) checkpointTask(triesCopy bool) Task {
	prewarm := o.policy().prewarm
	return Task{
		Kind:     TaskCheckpoint,
		Limit:    time.Minute + prewarm,
		Peer:     o.target,
		Patience: prewarm,
		TryCopy:  triesCopy,
	}
}

// resignation is the message with which the primary asks the raft leader for the election.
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
