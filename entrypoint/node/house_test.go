// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"testing"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/guc"
	"github.com/pgquorum/pgquorum/pgctl"
)

// typoPG is a standby on which all is well, except for its pg_hba.conf.
type typoPG struct{ fakePG }

func (*typoPG) CheckRules(context.Context) (string, error)                           { return "a mistake", nil }
func (*typoPG) Barred() string                                                       { return "" }
func (*typoPG) RefreshHBA() (bool, error)                                            { return false, nil }
func (*typoPG) Hoard(context.Context) (string, error)                                { return "", nil }
func (*typoPG) Altered() []string                                                    { return nil }
func (*typoPG) UndoOverrides(context.Context) ([]guc.Setting, error)                 { return nil, nil }
func (*typoPG) EnsureSlots(context.Context, []cluster.Place) ([]cluster.Kept, error) { return nil, nil }
func (*typoPG) KeepLogical(context.Context, pgctl.Consumers) (pgctl.Logical, error) {
	return pgctl.Logical{}, nil
}

// TestMistakenRulesAreTrouble: there may be no rules of before, and then nobody gets in (PROTOCOL 12.2.d).
func TestMistakenRulesAreTrouble(t *testing.T) {
	s := worker(t, &fakePG{})
	s.n.pg = &typoPG{}
	if r, err := s.keepHouse(t.Context(), agent.Task{Settings: agent.Settings{FastWAL: true}}); err != nil || r.Barred != "a mistake" {
		t.Errorf("%+v, %v", r, err)
	}
}

// lockedPG is a standby whose pg_hba.conf has no rule for clients.
type lockedPG struct{ typoPG }

func (*lockedPG) CheckRules(context.Context) (string, error) {
	return pgctl.NoClientRule + ": add one", nil
}

func TestNoClientRuleIsTrouble(t *testing.T) {
	s := worker(t, &fakePG{})
	s.n.pg = &lockedPG{}
	if r, err := s.keepHouse(t.Context(), agent.Task{Settings: agent.Settings{FastWAL: true}}); err != nil || r.Barred == "" || r.NoLogin != r.Barred {
		t.Errorf("%+v, %v", r, err)
	}
}
