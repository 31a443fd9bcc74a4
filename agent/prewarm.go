// SPDX-License-Identifier: Apache-2.0

package agent

import "time"

const (
	prewarmLimit       = 20 * time.Second
	prewarmLimitAtStop = 2 * time.Second // Docker kills a container after 10 s
)

// Reasons for a switchover, as the history shows them.
const (
	requestedReason     = "an operator requested it"
	scheduledReason     = "an operator scheduled it"
	containerStopReason = "its container was stopped"
)

// checkpointTask begins a switchover (PROTOCOL 10.1.a). One that escapes from a fault does not wait for the target's cache.
func (m *Machine) checkpointTask() Task {
	t := Task{Kind: TaskCheckpoint, Peer: m.switchover.target, Repair: m.switchover.why == damageReason}
	switch m.switchover.why {
	case requestedReason, scheduledReason, restartReason:
		t.Patience = prewarmLimit
	case containerStopReason:
		t.Patience = prewarmLimitAtStop
	}
	if m.inPlace() {
		t.Patience = 0
	}
	t.Limit = time.Minute + t.Patience
	return t
}
