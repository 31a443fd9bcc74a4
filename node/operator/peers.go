// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// An operator can give a command to any node, but many have to run on a certain one. This file chooses that node, and
// has both ends of the exchange with it, over the links between the members.
//
// A peer's result travels as JSON in the Msg of a successful Response, even if it is the Response of a command that has
// failed. So the sender can tell three cases apart: the peer has executed the request, it has not, or it did not answer
// and may have.

const (
	peerWait    = 5 * time.Second // for another node
	requestWait = time.Minute     // for all steps of a request
	queryWait   = 2 * time.Second // for this node's answer to a query
)

// opClient asks a peer for the status.Client of Request.PID.
const opClient cluster.Op = "client"

// opPrewarm asks a standby to read Request.Blocks.
const opPrewarm cluster.Op = "prewarm"

// Prewarm has a peer read blocks into its cache, and returns how many it has read.
func (s *Service) Prewarm(ctx context.Context, name cluster.NodeName, b cluster.Blocks) (int, error) {
	return s.askPeer[int](ctx, name, cluster.Request{Op: opPrewarm, Blocks: &b})
}

func checkDataNode(s *cluster.State, name cluster.NodeName) error {
	if m := s.MemberNamed(name); m == nil || m.Witness {
		return fmt.Errorf("%s is not a member of this cluster that runs Postgres", name)
	}
	return nil
}

// route executes a request where it belongs: on the node that it names, or else on the primary, whose
// Postgres checks the change. Without a primary this node does, so that a cluster that is down can be corrected.
func (s *Service) route(ctx context.Context, r cluster.Request) cluster.Response {
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	v := s.node.View()
	if v.State == nil {
		return refusal(ErrNotFormed)
	}
	if err := v.State.RequireLevel(cluster.LevelConfig); err != nil {
		return refusal(err)
	}
	switch {
	case r.Op == cluster.OpReload && r.Target == "":
		return s.reloadAll(ctx, v)
	case r.Target != "":
		if err := checkDataNode(v.State, r.Target); err != nil {
			return refusal(err)
		}
		return s.executeOn(ctx, r.Target, r)
	case s.following(): // a standby cluster has no primary, so one of its nodes makes all changes
		return s.routeAmendment(ctx, v, r)
	case v.ServingPrimary() != 0:
		return s.executeOn(ctx, v.State.NameOf(v.Primary()), r)
	case s.opt.Witness:
		return refusal(errors.New("no primary is serving: run the command on a node with Postgres"))
	}
	return s.executeOn(ctx, s.opt.Name, r)
}

func (s *Service) executeOn(ctx context.Context, name cluster.NodeName, r cluster.Request) cluster.Response {
	if name == s.opt.Name {
		return handlers()[r.Op](s, ctx, r)
	}
	answer, err := s.askPeer[cluster.Response](ctx, name, r)
	if _, untouched := errors.AsType[peerRefusal](err); untouched {
		return refusal(fmt.Errorf("%s: %w", name, err))
	}
	if err != nil {
		return cluster.OutcomeUnknown.Response(fmt.Sprintf("%s did not answer (%v): see pgquorum status and pgquorum config history", name, err))
	}
	return answer
}

// peerRefusal says why a peer has no answer. It has executed nothing.
type peerRefusal string

func (e peerRefusal) Error() string { return string(e) }

// askPeer sends a request to a peer, and decodes the JSON in its response.
func (s *Service) askPeer[T any](ctx context.Context, name cluster.NodeName, r cluster.Request) (answer T, err error) {
	if !s.node.Running() && !s.following() {
		return answer, ErrNotFormed
	}
	a, err := s.pending.roundTrip(ctx, r, func(r cluster.Request) {
		if !s.node.Send(name, cluster.Envelope{Request: &r}) {
			s.Answer(cluster.Response{ID: r.ID, Outcome: cluster.OutcomeFailed, Msg: "there is no link to it"})
		}
	})
	switch {
	case err != nil:
		return answer, err
	case !a.OK:
		return answer, peerRefusal(a.Msg)
	}
	err = json.Unmarshal([]byte(a.Msg), &answer)
	return answer, err
}

// AnswersPeer reports whether a peer's request is for AnswerPeer, and not for the agent, the state machine that decides
// who may write.
func AnswersPeer(op cluster.Op) bool {
	return handlers()[op] != nil || isProcessOp(op) || slices.Contains([]cluster.Op{cluster.OpFacts, cluster.OpRequestResult, cluster.OpNodeConfig, opClient, opPrewarm}, op)
}

// AnswerPeer answers a peer's askPeer.
func (s *Service) AnswerPeer(to cluster.NodeName, r cluster.Request) {
	limit := queryWait
	if handlers()[r.Op] != nil {
		limit = requestWait
	} else if r.Op == opPrewarm || r.Op == cluster.OpFacts {
		limit = peerWait
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	var a cluster.Response
	switch {
	case r.Op == cluster.OpFacts:
		a = encoded(s.node.Facts(ctx), nil)
	case !s.node.Running() && !s.following(): // there may be no server yet
		a = cluster.OutcomeFailed.Response(ErrNotFormed.Error())
	case isProcessOp(r.Op):
		a = encoded(processes{s}.here(r), nil)
	case r.Op == cluster.OpRequestResult:
		a = encoded(s.node.Operation(r.Transaction))
	case s.opt.Witness && r.Op != opPrepareDeparture:
		a = cluster.OutcomeFailed.Response("a witness has no Postgres")
	case r.Op == opClient:
		a = encoded(s.node.Client(ctx, r.PID))
	case r.Op == opPrewarm:
		a = encoded(s.opt.LoadBlocks(ctx, *cmp.Or(r.Blocks, &cluster.Blocks{})))
	case r.Op == cluster.OpNodeConfig:
		a = encoded(s.opt.Config.DescribeConfig(), nil)
	default:
		a = encoded(s.executeOn(ctx, s.opt.Name, r), nil)
	}
	a.ID = r.ID
	s.node.Send(to, cluster.Envelope{Response: &a})
}

func encoded[T any](answer T, err error) cluster.Response {
	if err != nil {
		return cluster.OutcomeFailed.Response(err.Error())
	}
	text, _ := json.Marshal(answer) // plain values: it cannot fail
	return cluster.OutcomeDone.Response(string(text))
}
