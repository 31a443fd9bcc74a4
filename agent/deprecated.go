// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package agent

import (
	"context"
	"time"
)

// Deprecated: Use [PostgresAbsent].
type Absent = PostgresAbsent

// Deprecated: Use [ErrNoSpace].
var ErrNoRoom = ErrNoSpace

// Deprecated: Use [ErrSourceUnreachable].
var ErrSourceAway = ErrSourceUnreachable

// Deprecated: Use [Loop.Query].
func (l *Loop) Ask(ctx context.Context, f func(*Machine)) error { return l.Query(ctx, f) }

// Deprecated: Use [Machine.Idle].
func (m *Machine) Calm() bool { return m.Idle() }

// Deprecated: Use [Machine.PollInterval].
func (m *Machine) Watching() (bool, time.Duration) { return m.PollInterval() }

// Deprecated: Use [OpenTransactions].
type Open = OpenTransactions

// Deprecated: Use [StopRequested].
type StopAsked = StopRequested

// Deprecated: Use [TaskCheckImage].
const TaskCompare = TaskCheckImage

// Deprecated: Use [TaskDropAlternate].
const TaskDropOther = TaskDropAlternate

// Deprecated: Use [TaskXactStatus].
const TaskFate = TaskXactStatus

// Deprecated: Use [TaskFirstCheckpoint].
const TaskFirstChkpt = TaskFirstCheckpoint

// Deprecated: Use [TaskSwitchover].
const TaskHandover = TaskSwitchover

// Deprecated: Use [TaskMaintenance].
const TaskKeepHouse = TaskMaintenance

// Deprecated: Use [TaskInspect].
const TaskLook = TaskInspect

// Deprecated: Use [TaskInitUpgradeTarget].
const TaskMakeNew = TaskInitUpgradeTarget

// Deprecated: Use [TaskReclaimWAL].
const TaskMakeRoom = TaskReclaimWAL

// Deprecated: Use [TaskSetUpstream].
const TaskOrder = TaskSetUpstream

// Deprecated: Use [TaskStartPrimary].
const TaskPrimary = TaskStartPrimary

// Deprecated: Use [TaskStartStandby].
const TaskRecovery = TaskStartStandby

// Deprecated: Use [TaskDryRunUpgrade].
const TaskRehearse = TaskDryRunUpgrade

// Deprecated: Use [TaskSetReadOnly].
const TaskWrites = TaskSetReadOnly
