// SPDX-License-Identifier: Apache-2.0

package model

import "github.com/pgquorum/pgquorum/cluster"

// A primary that restarts in its epoch writes on at the end of its own WAL, and nobody compares that with the standbys'.
// So it must still have all that it had flushed. In a world with Reboots its host may also go down, with or without a
// shutdown of Postgres, and the product's NodeTable decides whether it may restart (5.8).

// The ways in which a node goes down. They are the b of doCrash.
const (
	byCrash       = iota // only its PID 1 dies
	byCleanReboot        // Postgres shuts down, and the host reboots
	byPowerCut           // the host goes down under Postgres, and its disk loses the last record
	bySignal             // it announces its stop, and is not down yet (stop.go)
	byExit               // it ends that stop
)

// rebootCleanly shuts the primary i down before its host reboots. The shutdown has made all its WAL durable.
func (m *Model) rebootCleanly(s *state, i int) bool {
	n := &s.nodes[i]
	if n.pg != pgReadWrite || n.suspended == 1 {
		return false
	}
	n.shutDown, n.rebooted = 1, 1
	return m.crash(s, i)
}

// cutPower takes from the primary i the last record that a client has written, although a standby may have it.
//
// An election must not rely on such a node's position. The product sees to that by the mark of 9.18 and the wait of
// 5.3.d, within the limits of 15.j. Here a floor stands for both. It does not keep the node from restarting in its epoch.
func (m *Model) cutPower(s *state, i int) bool {
	n := &s.nodes[i]
	if n.pg != pgReadWrite || n.n == n.restored {
		return false
	}
	n.floorTL, n.floorN = uint8(n.position().Timeline), n.n
	n.n--
	n.rebooted = 1
	return m.crash(s, i)
}

// mayRestart asks the product whether the primary i, whose Postgres is down, starts it again in its epoch. Failover
// counts as paused, which lets the table restart it in the most cases.
func (m *Model) mayRestart(s *state, i int) bool {
	n, v := &s.nodes[i], m.view(s, i)
	paused := *v.state
	paused.Paused = true
	view := cluster.NodeView{
		State: &paused, Self: s.id(i).inc(), Registered: true, Promise: cluster.Epoch(n.promise), LeaseValid: true, NeverRan: true,
		Disk: cluster.DiskPresent, DiskTL: v.timeline, HighestTL: v.timeline, Position: n.position(), PositionKnown: true,
		Crashed:    n.shutDown == 0,
		SameKernel: n.rebooted == 0 || m.mut == RestartAfterPowerCut,
	}
	return cluster.Decide(cluster.NodeTable(), &view).Outcome.Act == cluster.ActStartPrimary
}

// checkRestart checks that the primary i, which restarts in its epoch, has every acknowledged commit.
func (m *Model) checkRestart(s *state, i int) {
	n := &s.nodes[i]
	if !n.holds(&s.observed, s.ackN) {
		m.fail(s, brokenI1)
	}
}
