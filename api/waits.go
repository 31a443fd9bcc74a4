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

// Every commit waits a little for a standby. Only a longer wait is reported.
const (
	waitShown   = time.Second
	waitUnready = 10 * time.Second // `pgquorum health --ready` says no
)

// waits says for how long commits on the primary have waited without progress, and why; nil: they do not wait. Commits never wait
// in an idle cluster, or in one where the primary alone acknowledges them.
func waits(v *view.View) *status.Wait {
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
	if w.Why != "" { // no standby is the reason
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
			why = append(why, m.Name+": "+cmp.Or(m.Trouble, m.WhyNot, m.State))
		}
	}
	switch acks := len(all); {
	case acks >= d.K: // enough standbys stream, but none of them confirms
		w.For = all
		why = []string{cmp.Or(p.Trouble, "no confirmation comes from "+strings.Join(all, " and ")+", although the stream from the primary stands")}
	case acks == 0:
		why = append([]string{"no standby acknowledges"}, why...)
	default:
		why = append([]string{fmt.Sprintf("%d of %d standbys that are needed acknowledge", acks, d.K)}, why...)
	}
	w.Why = strings.Join(why, "; ")
	return w
}

// waitsLong is what a health check says when clients of this primary have waited for too long; empty: they have not.
func waitsLong(v *view.View) string {
	if l := &v.Local; l.StuckWhy != "" && time.Duration(max(l.StuckMS, l.ShutMS))*time.Millisecond >= waitUnready {
		return l.StuckWhy
	}
	w := waits(v)
	if w == nil || time.Duration(w.MS)*time.Millisecond < waitUnready {
		return ""
	}
	return fmt.Sprintf("commits have waited for %d s: %s", w.MS/1000, w.Why)
}

// refuses says why the primary takes no new writes, and what to do; empty: it takes them.
func refuses(v *view.View) string {
	p, _ := v.PrimaryStatus()
	if p == nil || p.Refuses == "" {
		return ""
	}
	return "new writes are refused: " + p.Refuses
}

// missing reports 1 for each standby whose acknowledgement commits wait for, and 0 for the others. On the primary only.
func missing(v *view.View, emit func(float64, ...string)) {
	w := waits(v)
	eachStandby(v, func(m *cluster.Member) {
		x := 0.0
		if w != nil && slices.Contains(w.For, string(m.Name)) {
			x = 1
		}
		emit(x, string(m.Name))
	})
}
