// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// With synchronous replication, a primary that lacks standbys looks healthy while every COMMIT hangs. The primary
// reports for how long that has been so (Status.StuckMS). This file adds whom the commits wait for, for the status, the
// readiness check and the metrics. Set is the primary with the standbys in its synchronous_standby_names, and K of
// those must acknowledge each commit.

// Every commit waits briefly for a standby. Only longer waits are reported.
const (
	waitShown   = time.Second
	waitUnready = 10 * time.Second // `pgquorum health --ready` fails
)

// commitWait returns how long, and why, commits on the primary have stalled, or nil. They never stall in an idle
// cluster, or without synchronous standbys.
func commitWait(v *view.View) *status.Wait {
	p, age := v.PrimaryStatus()
	if p == nil || !p.Serving {
		return nil
	}
	d, _ := v.State.ListedD()
	since := time.Duration(p.StuckMS)*time.Millisecond + age
	if p.StuckMS == 0 || since < waitShown || d.K == 0 || d.Mode != cluster.ModeQuorum {
		return nil
	}
	w := &status.Wait{MS: since.Milliseconds(), For: []string{}, Why: p.StuckWhy}
	if w.Why != "" { // the cause is not a standby
		return w
	}
	var why, all []string
	for _, inc := range d.Set {
		name := v.State.NameOf(inc)
		switch {
		case inc == v.State.Primary():
		case v.Streaming(inc):
			all = append(all, string(name))
		default:
			w.For = append(w.For, string(name))
			m := member(v, name, inc)
			why = append(why, m.Name+": "+cmp.Or(ownProblems(v, inc).Trouble().Brief(), m.WhyNot, m.State))
		}
	}
	switch acks := len(all); {
	case acks >= d.K: // enough standbys stream, but none acknowledges
		w.For = all
		why = []string{cmp.Or(p.Problems.Trouble().Brief(), "no acknowledgement from "+strings.Join(all, " and ")+", although replication is connected")}
	case acks == 0:
		why = append([]string{"no standby acknowledges"}, why...)
	default:
		why = append([]string{fmt.Sprintf("%d of %d required standbys acknowledge", acks, d.K)}, why...)
	}
	w.Why = strings.Join(why, "; ")
	return w
}

// longCommitWait returns the readiness failure if the primary's clients have waited too long, or "".
func longCommitWait(v *view.View) string {
	// ShutMS is how long the postmaster has accepted no connection. StuckWhy is set if the cause is on this node.
	if l := &v.Local; l.StuckWhy != "" && time.Duration(max(l.StuckMS, l.ShutMS))*time.Millisecond >= waitUnready {
		return l.StuckWhy
	}
	w := commitWait(v)
	if w == nil || time.Duration(w.MS)*time.Millisecond < waitUnready {
		return ""
	}
	return fmt.Sprintf("commits have waited for %d s: %s", w.MS/1000, w.Why)
}

// readOnlyReason returns why the primary is read-only and how to fix it, or "".
func readOnlyReason(v *view.View) string {
	p, _ := v.PrimaryStatus()
	if p == nil || p.Refuses == "" {
		return ""
	}
	return "new writes are refused: " + p.Refuses
}

// emitAwaitedStandbys emits 1 for each standby that commits wait for, and 0 for the others. It emits only on the
// primary.
func emitAwaitedStandbys(v *view.View, emit func(float64, ...string)) {
	w := commitWait(v)
	eachStandby(v, func(m *cluster.Member) {
		x := 0.0
		if w != nil && slices.Contains(w.For, string(m.Name)) {
			x = 1
		}
		emit(x, string(m.Name))
	})
}
