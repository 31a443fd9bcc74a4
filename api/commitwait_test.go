// SPDX-License-Identifier: Apache-2.0

package api

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// commitsWait is the primary whose standbys have both gone: one cannot replay a record, to the other there is no link.
func commitsWait(d time.Duration) *view.View {
	return change(onPrimary(), func(v *view.View) {
		v.Local.Senders, v.Local.StuckMS = nil, d.Milliseconds()
		v.Peers[0] = peerOf("pg2", pg2, cluster.Status{
			Role: cluster.RoleDown, Epoch: 2, Task: "start_standby", TaskNote: "starting Postgres as a standby", Eligible: true,
			Problems: failure(`postgres cannot replay a record of Tablespace: FATAL:  directory "/ts" does not exist (replaying the WAL record at 0/3033A78 for Tablespace/CREATE: 16384 "/ts")`),
		})
		v.Peers[1].Linked, v.Peers[1].LinkAge, v.Peers[1].StatusAge = false, time.Minute, time.Minute
		v.Unreached = map[cluster.NodeName]string{"pg3": "connection refused"}
	})
}

// Stalled commits are reported with their duration, standby and cause. /primary still passes, but the container's
// readiness check fails.
func TestCommitsWait(t *testing.T) {
	want := `no standby acknowledges; pg2: postgres cannot replay a record of Tablespace: FATAL:  directory "/ts" does not exist ` +
		`(replaying the WAL record at 0/3033A78 for Tablespace/CREATE: 16384 "/ts"); pg3: no link for 1m0s: connection refused`
	v := commitsWait(12 * time.Second)
	if w := Status(v).Waits; w == nil || w.MS != 12000 || w.Why != want || len(w.For) != 2 {
		t.Errorf("%+v", w)
	}
	if a := inService(v); a.ok || a.why != "commits have waited for 12 s: "+want {
		t.Errorf("ready: %+v", a)
	}
	if a := isPrimary(v, nil); !a.ok {
		t.Errorf("primary: %+v", a)
	}
	if n := patroniStatus(v, ""); n.Waits == nil || !strings.HasSuffix(n.Waits.Why, "a record of Tablespace (its log says more)") {
		t.Errorf("in the answer of /primary: %+v", n.Waits)
	}
	if v = commitsWait(5 * time.Second); !inService(v).ok || Status(v).Waits == nil {
		t.Error("the stall must be reported at once, and fail readiness only after 10 s")
	}
	for what, f := range map[string]func(*view.View){
		"idle":           func(v *view.View) { v.Local.StuckMS = 0 },
		"async":          func(v *view.View) { v.State.D.Mode = cluster.ModeAsync },
		"nobody is due":  func(v *view.View) { v.State.D.K = 0 },
		"not serving":    func(v *view.View) { v.Local.Serving = false },
		"a short moment": func(v *view.View) { v.Local.StuckMS = 300 },
	} {
		if w := Status(change(commitsWait(time.Minute), f)).Waits; w != nil {
			t.Errorf("%s: %+v", what, w)
		}
	}
	frozen := change(onPrimary(), func(v *view.View) { v.Local.StuckMS = 20000 })
	if w := Status(frozen).Waits; w == nil || w.Why != "no acknowledgement from pg2 and pg3, although replication is connected" {
		t.Errorf("all stream: %+v", w)
	}
	if w := Status(change(commitsWait(time.Minute), func(v *view.View) {
		v.State.D.K = 2
		v.Local.Senders, v.Peers[0] = primaryStatus().Senders[:1], onPrimary().Peers[0]
	})).Waits; w == nil || w.Why != "1 of 2 required standbys acknowledge; pg3: no link for 1m0s: connection refused" {
		t.Errorf("one of two: %+v", w)
	}
}

// A stuck primary reports why, whether commits stall or new connections are blocked, whatever its standbys do.
func TestStuckPrimary(t *testing.T) {
	for what, f := range map[string]func(*cluster.Status){
		"commits wait": func(s *cluster.Status) { s.StuckMS = 12000 },
		"nobody new":   func(s *cluster.Status) { s.ShutMS = 12000 },
	} {
		v := change(onPrimary(), func(v *view.View) { v.Local.StuckWhy = "stuck"; f(&v.Local) })
		if a := inService(v); a.ok || a.why != "stuck" {
			t.Errorf("%s: ready: %+v", what, a)
		}
		if w := Status(v).Waits; (w != nil) != (v.Local.StuckMS > 0) || w != nil && (w.Why != "stuck" || len(w.For) > 0) {
			t.Errorf("%s: commits wait: %+v", what, w)
		}
		v.Local.StuckMS, v.Local.ShutMS = v.Local.StuckMS/2, v.Local.ShutMS/2
		if a := inService(v); !a.ok {
			t.Errorf("%s: not ready at once: %+v", what, a)
		}
	}
}

// A read-only primary reports why, and so do its standbys. For a load balancer it is still the primary.
func TestWritesRefused(t *testing.T) {
	v := change(onPrimary(), func(v *view.View) { v.Local.Refuses, v.Local.DiskLeft = "its disk is full", "1 MB of 9 MB" })
	d := Status(v)
	if d.Refuses != "new writes are refused: its disk is full" || d.Members[0].DiskLeft != "1 MB of 9 MB" {
		t.Errorf("%q, %+v", d.Refuses, d.Members[0])
	}
	if a := inService(v); a.ok || a.why != d.Refuses || !isPrimary(v, nil).ok {
		t.Errorf("%+v", a)
	}
}
