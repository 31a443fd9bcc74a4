// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/sql"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/follow"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgctl/server/warmup"
)

// Every command of an operator enters here, from the command line, HTTP or SQL. Those that concern who may write, such
// as a switchover, go to the agent: the state machine that makes all such decisions for the node. The others are
// executed by the handlers of this package. A standby cluster, which only follows another site, has neither raft nor
// agents, so its commands take a path of their own. A witness is a node that only votes.

// Node is what the service needs of the node that it runs on.
type Node interface {
	View() *view.View
	State() *cluster.State // nil: there is none yet

	// Running reports whether the agent runs. The next three methods need that.
	Running() bool
	Submit(cluster.Request) // to the agent, which calls Service.Answer
	Send(to cluster.NodeName, env cluster.Envelope) (sent bool)
	Propose(cluster.Command)

	// Follower is nil unless this is a standby cluster, whose State and View then have only its reachable nodes and its
	// configuration. Promote ends that, unless it returns an error or only checks.
	Follower() *follow.Follower
	PrepareDemotion(context.Context, cluster.Request) error
	Promote(context.Context, cluster.Request) (notes string, err error)

	ConfigChanged()
	MissedRules(context.Context) []string // of pg_hba.conf, which a gateway does not apply

	Facts(context.Context) status.Facts
	Client(ctx context.Context, pid uint32) (status.Client, error)
	Operation(id string) (sql.Operation, error)
}

// Options configure a Service.
type Options struct {
	Name    cluster.NodeName
	Witness bool
	InPlace bool
	DataDir string
	BootID  uint64 // identifies this start of the node
	Node    Node
	Config  Config
	Process Process

	Departure Departure
	// ChooseData carries out use mount and use clones, which need no cluster. It is nil unless this node is one of several on the
	// host of a swapped project.
	ChooseData func(context.Context, cluster.Op) cluster.Response

	LoadBlocks warmup.Loader // not called on a witness
}

// Service executes commands on one node.
type Service struct {
	opt     Options
	node    Node
	pending *pendingRequests // those that wait for an answer of the agent or of a peer
}

// New returns a service.
func New(o Options) *Service {
	return &Service{opt: o, node: o.Node, pending: newPendingRequests(o.BootID)}
}

// ErrNotFormed is the answer of a node whose agent does not run.
var ErrNotFormed = errors.New("the cluster is not formed yet")

type handler func(*Service, context.Context, cluster.Request) cluster.Response

// handlers execute the commands that do not concern who may write. route chooses their node, and gives them requestWait.
func handlers() map[cluster.Op]handler {
	return map[cluster.Op]handler{
		cluster.OpReload:         (*Service).reload,
		cluster.OpConfigSet:      (*Service).configure,
		cluster.OpConfigReset:    (*Service).configure,
		cluster.OpConfigRollback: (*Service).configure,
		cluster.OpHBAAdd:         (*Service).addRule,
		cluster.OpHBARemove:      (*Service).configure,
		opRestartFollower:        (*Service).restartFollower,
		opReinitFollower:         (*Service).reinitFollower,
		opPrepareDemotion:        (*Service).prepareDemotion,
		opPrepareDeparture:       (*Service).prepareDeparture,
	}
}

// Execute executes a request, and waits for its result. An error means that ctx has ended first.
func (s *Service) Execute(ctx context.Context, r cluster.Request) (cluster.Response, error) {
	if s.opt.InPlace && slices.Contains(needSeveralNodes, r.Op) {
		return refusal(fmt.Errorf("%s is for several nodes: to get them, repeat pgquorum init with --nodes 3 or --hosts", r.Op)), nil
	}
	switch r.Op {
	case cluster.OpLogLevel, cluster.OpAcceptSecret:
		return processes{s}.change(ctx, r), nil
	case cluster.OpReload:
		return processes{s}.reload(ctx, r)
	case cluster.OpLeave:
		return leaver{s}.leave(ctx, r), nil
	case cluster.OpUseMount, cluster.OpUseClones:
		return s.chooseData(ctx, r.Op), nil
	default:
		return s.execute(ctx, r)
	}
}

func (s *Service) chooseData(ctx context.Context, op cluster.Op) cluster.Response {
	if s.opt.ChooseData == nil {
		return refusal(errors.New("this node is not one of several on the host of a swapped project, or is not in service: see pgquorum status"))
	}
	return s.opt.ChooseData(ctx, op)
}

func (s *Service) execute(ctx context.Context, r cluster.Request) (cluster.Response, error) {
	switch {
	// FollowWitnesses is set on the witness of a standby cluster, which has no part until the promotion.
	case s.opt.Witness && (r.Op == cluster.OpPromote || (!s.node.Running() && s.node.View().FollowWitnesses != nil)):
		return refusal(errOnWitness), nil
	case r.Op == cluster.OpPromote:
		return s.promote(ctx, r), nil
	case s.following():
		return s.executeInStandbyCluster(ctx, r), nil
	case !s.node.Running() && s.opt.InPlace && s.node.View().Plain:
		return refusal(errors.New("the server runs without pgquorum: pgquorum status says why")), nil
	case !s.node.Running():
		return refusal(ErrNotFormed), nil
	case r.Op == cluster.OpDemote:
		return s.demote(ctx, r), nil
	case handlers()[r.Op] != nil:
		return s.route(ctx, r), nil
	}
	if err := checkSchedule(r, time.Now()); err != nil {
		return refusal(err), nil
	}
	if r.Op == cluster.OpRestore && !r.Undo && !r.Finish && !r.Cancel {
		target, err := backup.ParseRecoveryTarget(r.RestoreTo)
		if err != nil {
			return refusal(fmt.Errorf("the target %q %w", r.RestoreTo, err)), nil
		}
		r.RestoreTo = target.String() // "10m ago" must mean the same when it is confirmed
	}
	res, err := s.pending.roundTrip(ctx, withSeed(r), s.node.Submit)
	res.Msg = s.lossNotes(ctx, r, res) + res.Msg
	return res, err
}

// needSeveralNodes are the commands that mean nothing in place, or would leave that node without its data.
var needSeveralNodes = []cluster.Op{
	cluster.OpAdd, cluster.OpPause, cluster.OpRotateKeys, cluster.OpDemote, cluster.OpRecover, cluster.OpReinit, cluster.OpMakeRoom, cluster.OpAcceptSecret,
}

// Answer delivers the response of the agent or of a peer.
func (s *Service) Answer(r cluster.Response) { s.pending.answer(r) }

// refusal is an error after which nothing has changed.
func refusal(err error) cluster.Response {
	return cluster.OutcomeRefused.Response(strings.TrimSuffix(err.Error(), "."))
}

// checkSchedule refuses a switchover that is scheduled for the past. The agent does not know the time of day.
func checkSchedule(r cluster.Request, now time.Time) error {
	if at := time.UnixMilli(r.At); r.Op == cluster.OpSwitchover && r.At != 0 && at.Before(now) {
		return fmt.Errorf("%s has passed: it is %s now", at.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	return nil
}

// withSeed adds the next seed, from which the cluster derives its passwords and certificates, to a request for a key
// rotation: the agent has no randomness. A client cannot choose it.
func withSeed(r cluster.Request) cluster.Request {
	r.Seed = ""
	if r.Op == cluster.OpRotateKeys && !r.Finish {
		seed := make([]byte, 32)
		_, _ = rand.Read(seed) // it never fails
		r.Seed = hex.EncodeToString(seed)
	}
	return r
}

// promote ends following, and waits until the cluster takes writes.
func (s *Service) promote(ctx context.Context, r cluster.Request) cluster.Response {
	state := "promoted"
	if s.node.Running() {
		state = "already promoted"
	}
	notes, err := s.node.Promote(ctx, r)
	if err != nil {
		return refusal(err)
	}
	if r.Check {
		return cluster.OutcomeDone.Response(notes)
	}
	var v *view.View
	if err := poll.Until(ctx, pollInterval, func() (bool, error) {
		v = s.node.View()
		return v.ServingPrimary() != 0, nil
	}); err != nil {
		return cluster.OutcomeUnknown.Response("the promotion is final, but there is no primary yet: see pgquorum status" + notes)
	}
	return cluster.OutcomeDone.Response(fmt.Sprintf("the cluster is %s, and %s is the primary", state, v.State.NameOf(v.ServingPrimary())) + strings.TrimSuffix(notes, "."))
}
