// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// leading is a primary whose line began at a time.
func leading(t *testing.T, began time.Time) (*Archiver, *Line, Scene) {
	t.Helper()
	a, at := idle(t), Scene{Cluster: "0123456789abcdef", Self: 1, Primary: true, Timeline: 1}
	a.See(at)
	a.said.Sent = 1
	l, err := a.open(t.Context(), at)
	if err == nil {
		l.Began = began
		err = l.writeJSON(t.Context(), linesFolder+l.ID+".json", l.Facts, false)
	}
	if err != nil {
		t.Fatal(err)
	}
	return a, l, at
}

func storeBase(t *testing.T, l *Line, began time.Time) {
	t.Helper()
	b := Base{ID: baseID("pg2", began), Began: began, End: cluster.Position{Timeline: 1}}
	if err := l.writeJSON(t.Context(), l.baseFile(b.ID), b, false); err != nil {
		t.Fatal(err)
	}
}

// TestOutcomeOfARequest: an operator's request is answered when its own backup has ended, and well only if that is in the bucket and no
// trial has failed.
func TestOutcomeOfARequest(t *testing.T) {
	for _, c := range []struct {
		name, makerSaid, trialSaid, want string
		stored                           bool
	}{
		{name: "complete", stored: true},
		{name: "failed", makerSaid: "pg2: access denied", want: "pg2: access denied"},
		{name: "nothing stored, nothing said", want: "stopped or given up"},
		{name: "the trial fails", stored: true, trialSaid: "no valid record", want: "no valid record"},
	} {
		t.Run(c.name, func(t *testing.T) {
			a, l, at := leading(t, time.Now())
			storeBase(t, l, time.Now().Add(-time.Hour))
			at.Asked, at.Standbys = 1, []Candidate{{ID: 2, Streams: true, Archives: true}}
			ch := chief{reign: at.reign(), tried: map[cluster.Incarnation]time.Time{2: time.Now()}} // a failure before does not put it off
			step := func() { a.sayOf(&ch, a.lead(t.Context(), &ch, at)) }
			step()
			if step(); a.told.Maker != 2 || a.told.Answered != 0 {
				t.Fatalf("while it is made: %+v", a.told)
			}
			if c.stored {
				storeBase(t, l, time.UnixMilli(ch.order))
			}
			if err := l.writeJSON(t.Context(), l.trialKey(), trial{At: time.Now(), Error: c.trialSaid}, false); err != nil {
				t.Fatal(err)
			}
			at.Standbys[0].Made, at.Standbys[0].Failed = ch.order, c.makerSaid
			if step(); a.told.Answered != 1 || !strings.Contains(a.told.Failure, c.want) || (c.want == "") != (a.told.Failure == "") {
				t.Errorf("%+v", a.told)
			}
		})
	}
}

// TestTrialOverdue: trial restores that are skipped again and again become trouble, with the reason (PROTOCOL 19.15).
func TestTrialOverdue(t *testing.T) {
	ago := func(days int) time.Time { return time.Now().Add(-time.Duration(days) * baseEvery) }
	for _, c := range []struct {
		name  string
		began time.Time
		last  trial
		off   bool
		want  string
	}{
		{"a young line", ago(8), trial{Skipped: "full"}, false, ""},
		{"never made", ago(10), trial{Skipped: "full"}, false, ": full. Enlarge"},
		{"made in time", ago(99), trial{At: ago(8)}, false, ""},
		{"not any more", ago(99), trial{At: ago(10)}, false, "no trial restore since"},
		{"switched off", ago(99), trial{}, true, ""},
	} {
		a, l, at := leading(t, c.began)
		a.NoTrial = c.off
		storeBase(t, l, time.Now().Add(-time.Hour))
		if err := l.writeJSON(t.Context(), l.trialKey(), c.last, false); err != nil {
			t.Fatal(err)
		}
		var ch chief
		if a.sayOf(&ch, a.lead(t.Context(), &ch, at)); !strings.Contains(a.told.Trouble, c.want) || a.told.TrialOverdue != (c.want != "") {
			t.Errorf("%s: %+v", c.name, a.told)
		}
	}
}

// TestRequestWithoutStandbys: somebody waits, so the primary does not first wait for a standby.
func TestRequestWithoutStandbys(t *testing.T) {
	a, _, at := leading(t, time.Now())
	at.Standbys = []Candidate{{ID: 2}}
	var c chief
	for asked, want := range []cluster.Incarnation{0, at.Self} {
		at.Asked = asked
		if err := a.lead(t.Context(), &c, at); err != nil || c.to != want {
			t.Errorf("%d requests: the order goes to %d: %v", asked, c.to, err)
		}
	}
}
