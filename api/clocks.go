// SPDX-License-Identifier: Apache-2.0

package api

import (
	"fmt"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// Failover does not depend on the time of day, but now() and a restore to a time do, so the status reports wrong
// clocks. Each node's status carries the time at which it was sent. One that arrives well before that time proves the
// sender's clock ahead, which no delay can feign. The receiver publishes that as Status.AheadMS, by the sender's
// incarnation (its id). So a clock that is behind shows only in that node's claim that the others are ahead.

// clockOffset is how far a node's clock is ahead of another's; negative: behind.
type clockOffset struct {
	other cluster.Incarnation
	by    time.Duration
}

// clockOffsets lists the members whose clocks are known to differ from that of a node.
func clockOffsets(v *view.View, inc cluster.Incarnation) (all []clockOffset) {
	own, _ := v.StatusOf(inc)
	if own == nil || v.State == nil || v.State.Member(inc) == nil {
		return nil
	}
	for _, m := range v.State.Members {
		if other, _ := v.StatusOf(m.Inc); other != nil && other.AheadMS[inc] != own.AheadMS[m.Inc] {
			all = append(all, clockOffset{m.Inc, time.Duration(other.AheadMS[inc]-own.AheadMS[m.Inc]) * time.Millisecond})
		}
	}
	return all
}

// wrongClock describes a node's clock if that is suspect, or returns "". No node knows the true time, so of two that differ
// the suspect is the one that differs from more nodes, or both (PROTOCOL 4.11).
func wrongClock(v *view.View, inc cluster.Incarnation) string {
	var texts []string
	offsets := clockOffsets(v, inc)
	for _, o := range offsets {
		if len(clockOffsets(v, o.other)) > len(offsets) {
			continue
		}
		direction := "ahead of"
		if o.by < 0 {
			direction = "behind"
		}
		texts = append(texts, fmt.Sprintf("%s %s %s", o.by.Abs().Round(time.Second), direction, v.State.NameOf(o.other)))
	}
	if len(texts) == 0 {
		return ""
	}
	return "its clock is " + strings.Join(texts, " and ")
}
