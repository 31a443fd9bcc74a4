// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"testing"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// badHBAPG is a standby on which all is well, except for its pg_hba.conf.
type badHBAPG struct{ fakePG }

func (*badHBAPG) CheckLogins(context.Context) (string, bool, error)        { return "a mistake", false, nil }
func (*badHBAPG) BlockingSetting() string                                  { return "" }
func (*badHBAPG) RefreshHBA() (bool, error)                                { return false, nil }
func (*badHBAPG) Problems(context.Context, bool) (cluster.Problems, error) { return nil, nil }
func (*badHBAPG) UndoOverrides(context.Context) ([]guc.Setting, error)     { return nil, nil }
func (*badHBAPG) EnsureSlots(context.Context, []cluster.SlotTarget) ([]cluster.RetainedWAL, error) {
	return nil, nil
}
func (*badHBAPG) MaintainLogicalSlots(context.Context, pgctl.LogicalSlotSpec) (pgctl.LogicalSlotStatus, error) {
	return pgctl.LogicalSlotStatus{}, nil
}

// TestInvalidHBAIsTrouble: without a last known good pg_hba.conf, nobody can log in (PROTOCOL 12.2.d).
func TestInvalidHBAIsTrouble(t *testing.T) {
	s := newTestShell(t, &fakePG{})
	s.n.server.pg = &badHBAPG{}
	if r, err := s.n.server.maintain(t.Context(), agent.Task{Settings: agent.Settings{FastWAL: true}}); err != nil || r.Barred != "a mistake" {
		t.Errorf("%+v, %v", r, err)
	}
}

// noClientRulePG is a standby whose pg_hba.conf has no rule for clients.
type noClientRulePG struct{ badHBAPG }

func (*noClientRulePG) CheckLogins(context.Context) (string, bool, error) {
	return "add a rule", true, nil
}

func TestNoClientRuleIsTrouble(t *testing.T) {
	s := newTestShell(t, &fakePG{})
	s.n.server.pg = &noClientRulePG{}
	if r, err := s.n.server.maintain(t.Context(), agent.Task{Settings: agent.Settings{FastWAL: true}}); err != nil || r.Barred == "" || r.NoLogin != r.Barred {
		t.Errorf("%+v, %v", r, err)
	}
}

// subscriberPG has a subscription to raise, and fails at the next step of maintenance.
type subscriberPG struct{ badHBAPG }

func (*subscriberPG) RaiseSyncCommit(context.Context) (bool, error) { return true, nil }
func (*subscriberPG) EnsureSlots(context.Context, []cluster.SlotTarget) ([]cluster.RetainedWAL, error) {
	return nil, errFake
}

// fakeDefaults records what was last done to the synchronous_commit of roles and databases.
type fakeDefaults struct{ did string }

func (d *fakeDefaults) Raise(context.Context) (bool, error) { d.did = "raise"; return false, nil }
func (d *fakeDefaults) Restore(context.Context) error       { d.did = "restore"; return nil }

// TestWhoRaisesSubscriptions: only a primary in quorum mode does, and so for roles and databases (PROTOCOL 3.7.c, 3.7.d).
func TestWhoRaisesSubscriptions(t *testing.T) {
	s := newTestShell(t, &fakePG{})
	s.n.server.pg = &subscriberPG{}
	s.n.server.subscriptions = &subscriberPG{}
	for _, c := range []struct {
		primary, async, want bool
		defaults             string
	}{{true, false, true, "raise"}, {true, true, false, "restore"}, {false, false, false, ""}} {
		defaults := &fakeDefaults{}
		s.n.server.commitDefaults = defaults
		if r, _ := s.n.server.maintain(t.Context(), agent.Task{Primary: c.primary, Settings: agent.Settings{Async: c.async}}); r.Raised != c.want || defaults.did != c.defaults {
			t.Errorf("%+v: raised: %t, defaults: %q", c, r.Raised, defaults.did)
		}
	}
}
