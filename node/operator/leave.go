// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// `pgquorum leave` ends a cluster, so that a single server can run on this node's volume. That is called a departure:
//
//  1. The members are asked whether one of them has the origin, the volume of the server that the cluster once
//     replaced. If another node has it, the command must be run there.
//  2. This node becomes the primary by a switchover, so it has every acknowledged commit. It rebuilds the indexes that
//     standbys lack.
//  3. The members store the epoch in which the end of the cluster means a departure.
//  4. Demote, the last command that raft applies, is proposed for that epoch. No primary can follow it.
//
// If no primary serves, the operator can accept the loss of commits, and this node leaves alone.

// Departure is a node's part in pgquorum leave (PROTOCOL 23.15).
type Departure interface {
	// HasOrigin reports whether the volume is that of the single server which the cluster has replaced.
	HasOrigin() bool
	// Check returns why the data on this volume could not become a single server's.
	Check(context.Context) error
	// WithdrawnIndexes names the indexes that this primary has yet to rebuild. It fails if that needs an operator.
	WithdrawnIndexes(context.Context) (string, error)
	// Expect makes a Demote of this epoch a departure.
	Expect(cluster.Epoch) error
	// Withdraw keeps a node that has not adopted its data yet from ever doing so, and reports whether it has.
	Withdraw() bool
	// Force has this node leave by itself.
	Force() error
}

// opPrepareDeparture has a member expect a departure in Request.Epoch, if that is set. It may answer hasOrigin.
const opPrepareDeparture cluster.Op = "prepare departure"

const hasOrigin = "origin"

// takeOverInterval is the pause between requests for a switchover to a node that is still catching up.
const takeOverInterval = time.Second

// rebuildInterval is the pause between two looks at the indexes, each of which logs in to every database.
const rebuildInterval = time.Second

func (s *Service) prepareDeparture(_ context.Context, r cluster.Request) cluster.Response {
	if r.Epoch != 0 {
		if err := s.opt.Departure.Expect(r.Epoch); err != nil {
			return refusal(err)
		}
	}
	if s.opt.Departure.HasOrigin() {
		return cluster.OutcomeDone.Response(hasOrigin)
	}
	return cluster.OutcomeDone.Response("")
}

// leaver takes a cluster to its end, with this node as the last primary.
type leaver struct{ *Service }

// leave returns once the end is final. This service ends with the cluster, so the client waits for the rest.
func (s leaver) leave(ctx context.Context, r cluster.Request) cluster.Response {
	const final = "the cluster has ended"
	if s.opt.Witness {
		return refusal(errOnWitness)
	}
	if s.following() {
		return refusal(errors.New("this is a standby cluster: run pgquorum promote first"))
	}
	if s.opt.Departure.Withdraw() { // the single server's data has not moved yet, so nothing has to go back
		return cluster.OutcomeDone.Response("no cluster has begun")
	}
	serves := func() bool { return s.node.Running() && s.node.View().ServingPrimary() != 0 }
	switch served := waitFor(ctx, requestWait/2, serves); { // the nodes may just have been started for this
	case !s.node.Running() || s.node.State() == nil:
		return refusal(fmt.Errorf("%w: see pgquorum status", ErrNotFormed))
	case !served && !r.MayLose:
		return refusal(errors.New("no primary is serving, so this node may lack the newest commits: see pgquorum status. " +
			"If none can be brought back, --may-lose-commits leaves with this node's data"))
	case !served:
		if err := s.opt.Departure.Check(ctx); err != nil {
			return refusal(err)
		}
		if err := s.opt.Departure.Force(); err != nil {
			return refusal(err)
		}
		return cluster.OutcomeDone.Response(final)
	}
	if err := s.prepareAll(ctx, s.node.View(), 0); err != nil { // step 1: without an epoch it only asks
		return refusal(err)
	}
	v, err := s.takeOver(ctx, r)
	if err == nil {
		err = s.opt.Departure.Check(ctx)
	}
	if err == nil {
		err = s.awaitIndexes(ctx)
	}
	if err == nil {
		err = s.prepareAll(ctx, v, v.Epoch().Epoch)
	}
	if err != nil {
		return cluster.OutcomeFailed.Response(err.Error() + "; the cluster goes on")
	}
	return s.proposeEnd(ctx, v.State, cluster.Demote{Epoch: v.Epoch().Epoch}, final)
}

// awaitIndexes returns once no index is out of use (PROTOCOL 8.6.b).
func (s leaver) awaitIndexes(ctx context.Context) error {
	for {
		withdrawn, err := s.opt.Departure.WithdrawnIndexes(ctx)
		if err != nil || withdrawn == "" {
			return err
		}
		if !poll.Sleep(ctx, rebuildInterval) {
			return fmt.Errorf("%s still rebuilds %s: leave when pgquorum status no longer shows that", s.opt.Name, withdrawn)
		}
	}
}

// prepareAll sends opPrepareDeparture to the members, and returns an error if the data may belong on another volume.
func (s leaver) prepareAll(ctx context.Context, v *view.View, epoch cluster.Epoch) error {
	if err := s.whyNotDemote(v); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	here := s.opt.Departure.HasOrigin()
	for _, m := range v.State.Members {
		if !v.Linked(m.Inc) {
			if here || m.Witness {
				continue
			}
			return fmt.Errorf("%s is not reachable, and the data may belong on its volume: start it, or run pgquorum member remove %[1]s", m.Name)
		}
		switch a := s.executeOn(ctx, m.Name, cluster.Request{Op: opPrepareDeparture, Epoch: epoch}); {
		case !a.OK:
			return fmt.Errorf("%s cannot take part: %s", m.Name, a.Reason())
		case a.Msg == hasOrigin && !here:
			return fmt.Errorf("%s has the original volume: run pgquorum leave there", m.Name)
		}
	}
	return nil
}

// takeOver makes this node the primary, and returns a view in which it serves.
func (s leaver) takeOver(ctx context.Context, r cluster.Request) (v *view.View, err error) {
	serves := func() bool {
		v = s.node.View()
		return v.ServingPrimary() == v.Self
	}
	// Writes are about to end anyway, so the unlogged tables are copied however long that takes.
	switchover := cluster.Request{Op: cluster.OpSwitchover, Target: s.opt.Name, MayLoseSlots: r.MayLoseSlots, MayPause: true}
	for began := time.Now(); !serves(); {
		a, err := s.pending.roundTrip(ctx, switchover, s.node.Submit) // submits it to this node's agent, and waits
		switch {
		case err != nil:
			return nil, err
		case waitFor(ctx, takeOverInterval, serves):
		case a.Outcome == cluster.OutcomeFailed || time.Since(began) > requestWait:
			return nil, fmt.Errorf("%s has to become the primary first: %s", s.opt.Name, a.Reason())
		}
	}
	return v, nil
}
