// SPDX-License-Identifier: Apache-2.0

package operator

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/api/sql"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/follow"
)

// standby is node b, with a real agent. Its peer a is the primary.
type standby struct {
	service *Service
	agent   *agent.Machine
	// peer returns what node a sends back, or nil. Without it there is no link.
	peer func(cluster.Request) *cluster.Response
}

func newStandby() *standby {
	n := &standby{agent: agent.New(agent.Options{Self: 2, Name: "b", State: &cluster.State{
		Level: cluster.Level, Phase: cluster.PhasePromoted,
		Members: []cluster.Member{{Inc: 1, Name: "a", Voter: true, Level: cluster.Level}, {Inc: 2, Name: "b", Voter: true, Level: cluster.Level}},
		Configs: []cluster.VoterConfig{{Index: 1, Voters: []cluster.Incarnation{1, 2}}}, Epochs: []cluster.EpochRecord{{Epoch: 1, Primary: 1, Timeline: 1}},
	}})}
	n.service = New(Options{Name: "b", Node: n, Process: &fakeProcess{}})
	return n
}

func (n *standby) View() *view.View                                     { return n.agent.View() }
func (n *standby) State() *cluster.State                                { return n.View().State }
func (*standby) Running() bool                                          { return true }
func (*standby) Follower() *follow.Follower                             { return nil }
func (*standby) PrepareDemotion(context.Context, cluster.Request) error { return nil }
func (*standby) Propose(cluster.Command)                                {}
func (*standby) ConfigChanged()                                         {}
func (*standby) MissedRules(context.Context) []string                   { return nil }
func (*standby) Facts(context.Context) status.Facts                     { return status.Facts{} }
func (*standby) Promote(context.Context, cluster.Request) (string, error) {
	return "", errors.ErrUnsupported
}
func (*standby) Operation(string) (o sql.Operation, _ error)               { return o, nil }
func (*standby) Client(context.Context, uint32) (c status.Client, _ error) { return c, nil }

func (n *standby) Submit(r cluster.Request) {
	actions := slices.Clone(n.agent.Step(0, agent.Requested{Request: r}))
	for _, a := range append(actions, n.agent.Step(time.Hour, agent.Tick{})...) { // by then it has given up on a majority
		if a, ok := a.(agent.Answer); ok && a.Response.Outcome != "" {
			n.service.Answer(a.Response)
		}
	}
}

func (n *standby) Send(_ cluster.NodeName, env cluster.Envelope) bool {
	if n.peer == nil {
		return false
	}
	if r := n.peer(*env.Request); r != nil {
		r.ID = env.Request.ID
		n.service.Answer(*r)
	}
	return true
}

// A node that is cut off knows every command, and calls none of them done.
func TestEveryCommandHasAHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		execute := func(op cluster.Op) (r cluster.Response, known bool) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			service := newStandby().service
			service.opt.Departure = memberDeparture{}
			r, err := service.Execute(ctx, cluster.Request{Op: op, Target: "a"})
			return r, err == nil && !strings.Contains(r.Msg, "does not support")
		}
		if r, known := execute("nonsense"); known {
			t.Errorf("nonsense: %+v", r)
		}
		for _, s := range command.All() {
			if r, known := execute(s.Op); s.Build != nil && (!known || r.OK) {
				t.Errorf("%s: %+v", s.Op, r)
			}
		}
	})
}

func TestOutcomeOfForwardedCommand(t *testing.T) {
	answers := func(r *cluster.Response) func(cluster.Request) *cluster.Response {
		return func(cluster.Request) *cluster.Response { return r }
	}
	for name, c := range map[string]struct {
		peer func(cluster.Request) *cluster.Response
		want cluster.Outcome
	}{
		"no link":      {nil, cluster.OutcomeRefused},
		"no answer":    {answers(nil), cluster.OutcomeUnknown},
		"not ready":    {answers(&cluster.Response{Msg: ErrNotFormed.Error()}), cluster.OutcomeRefused},
		"failed there": {answers(new(encoded(cluster.OutcomeFailed.Response("held"), nil))), cluster.OutcomeFailed},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newStandby()
			n.peer = c.peer
			if r, err := n.service.Execute(t.Context(), cluster.Request{Op: cluster.OpConfigReset, Target: "a"}); err != nil || r.Outcome != c.want {
				t.Errorf("%s: %+v, %v", name, r, err)
			}
		})
	}
}

func TestLateAnswer(t *testing.T) {
	p := newPendingRequests(0x5eed)
	r, err := p.roundTrip(t.Context(), cluster.Request{}, func(r cluster.Request) {
		p.answer(cluster.Response{ID: 1, Msg: "of the first request of the last boot"})
		p.answer(cluster.Response{ID: r.ID, OK: true})
	})
	if err != nil || !r.OK || len(p.waiting) > 0 {
		t.Errorf("%+v, %v", r, err)
	}
}

func TestClientCannotChooseTheSeed(t *testing.T) {
	begin, finish := withSeed(cluster.Request{Op: cluster.OpRotateKeys, Seed: "chosen"}), withSeed(cluster.Request{Op: cluster.OpRotateKeys, Finish: true, Seed: "chosen"})
	if len(begin.Seed) != 64 || finish.Seed != "" {
		t.Errorf("the seeds are %q and %q", begin.Seed, finish.Seed)
	}
}

// memberDeparture is the Departure of a node that has entered its cluster, as far as a refusal needs it.
type memberDeparture struct{ Departure }

func (memberDeparture) Withdraw() bool { return false }
