// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/node"
	"github.com/pgquorum/pgquorum/volume/growth"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// The first of several nodes may find the state of a node in place beside the data that it adopts: see package growth.

func (m *member) growth() growth.Volume {
	return growth.Volume{DataDir: m.dataDir, StateDir: m.stateDir}
}

// prepareGrowth plans a growth, or goes on with one whose data has moved.
func (m *member) prepareGrowth() error {
	hasMoved := m.old.Adopt == "" || m.old.Adopt == m.dataDir
	if hasMoved && m.growth().Grows() {
		return m.moveGrownState()
	}
	if hasMoved || fsinfo.HasEntry(m.statePath("genesis.json")) {
		return nil
	}
	err := m.growth().Plan(m.old.Adopt)
	if errors.Is(err, growth.ErrExchanges) {
		m.old, err = node.ExistingData{Waits: "there is data in " + m.old.Adopt + ", but " + err.Error()}, m.growth().Finish()
	}
	return err
}

func (m *member) moveGrownState() error {
	from, err := origin.Load(m.stateDir)
	if err != nil {
		return err
	}
	m.old = node.ExistingData{}
	return m.growth().MoveState(from.Dir)
}

// continueAsGrown sets up the node that runs after the data has moved.
func (m *member) continueAsGrown() (err error) {
	m.hasGrown = false
	if err := m.moveGrownState(); err != nil {
		return err
	}
	m.id, err = loadIdentity(m.stateDir, m.cfg.Role)
	return err
}
