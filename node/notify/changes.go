// SPDX-License-Identifier: Apache-2.0

package notify

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// This file makes the messages about failovers and switchovers. Raft's state lists the recent epochs, one for each
// election of a primary, including those whose winner never served. The ledger, the cluster's record of what it has
// reported, has the last epoch that needs no further message. So a raft leader also reports the changes that happened
// before it took over.

// recordChanges queues a message for each new primary that has accepted clients. Failed attempts on the way to it are
// part of the same event. m is this node's present view of the cluster.
func (l *ledger) recordChanges(m moment) {
	epochs := m.State.Epochs
	from := slices.IndexFunc(epochs, func(e cluster.EpochRecord) bool { return e.Epoch == l.Epoch })
	if from < 0 { // the ledger is new
		from = len(epochs) - 1
		for from > 0 && isNews(epochs[from], m.time) {
			from--
		}
		if from < 0 {
			return
		}
		l.Epoch = epochs[from].Epoch
	}
	for i := from + 1; i < len(epochs); i++ {
		e := epochs[i]
		// Served is when the epoch's primary first accepted clients. The last epoch may serve before that is recorded.
		if e.Served == 0 && (i < len(epochs)-1 || m.ServingPrimary() == 0) {
			continue
		}
		// An old one is from a time without PGQUORUM_NOTIFY.
		if msg := change(m, epochs[from], epochs[from+1:i+1]); m.time.Sub(msg.Time) <= maxAge {
			l.Queue = append(l.Queue, msg)
		}
		from, l.Epoch = i, e.Epoch
	}
}

// isNews reports whether an epoch is so young that a new ledger reports it: the first leader may have died before it
// wrote one. An epoch without a cause predates the recording of times.
func isNews(e cluster.EpochRecord, now time.Time) bool {
	return e.Cause != "" && (e.Served == 0 || now.Sub(time.UnixMilli(e.Served)) < time.Minute)
}

// change describes how the primary of the last of attempts replaced that of old.
func change(m moment, old cluster.EpochRecord, attempts []cluster.EpochRecord) Message {
	e := attempts[len(attempts)-1]
	before, after := m.State.PrimaryOf(old), m.State.PrimaryOf(e)
	event, text := Switchover, "Switchover"
	if slices.ContainsFunc(attempts, func(a cluster.EpochRecord) bool { return !m.State.ReportedCause(a.Epoch, a.Cause).ByOperator() }) {
		event, text = Failover, "Failover"
	}
	to := view.WithMachine(after, m.Machines[e.Primary])
	if before == after {
		text = to + " is the primary again"
	} else {
		text += fmt.Sprintf(" from %s to %s", view.WithMachine(before, m.Machines[old.Primary]), to)
	}
	why := attempts[0].Cause.Describe(before)
	if first := attempts[0]; m.State.ReportedCause(first.Epoch, first.Cause) == cluster.CauseSwitchover { // a primary's other reasons may quote an error
		why = m.State.WhyElected(first.Epoch, first.Cause, before)
	}
	if why != "" {
		text += ", because " + why
	}
	text += "."
	if e.Down > 0 && e.Served >= e.Down { // Down is when the previous primary was last heard
		text += fmt.Sprintf(" Writes were interrupted for about %s.", (time.Duration(e.Served-e.Down) * time.Millisecond).Round(100*time.Millisecond))
	}
	switch {
	case e.Cause == cluster.CauseRestore || e.Cause.Undoes(): // a restore, or the rollback of one or of an upgrade
		text += " The data was replaced, as requested."
	case slices.ContainsFunc(attempts, func(a cluster.EpochRecord) bool { return a.Lossy }):
		text += " Acknowledged commits may be lost: see `pgquorum explain`."
	}
	msg := m.message(event, fmt.Sprint(uint64(e.Epoch)), text)
	msg.Primary, msg.PrimaryMachine, msg.Epoch = after, m.Machines[e.Primary], e.Epoch
	if e.Served > 0 {
		msg.Time = time.UnixMilli(e.Served).UTC().Truncate(time.Second)
	}
	return msg
}
