// SPDX-License-Identifier: Apache-2.0

package application

import (
	"errors"
	"io"
	"maps"
	"strings"
	"testing"
	"time"
)

func at(ms int) time.Time { return time.UnixMilli(int64(ms)) }

func success(instance string, work Work, key int64, sent, done int) attempt {
	return attempt{instance: instance, work: work, key: key, sent: at(sent), done: at(done)}
}

func failure(instance string, work Work, key int64, sent, done int) attempt {
	a := success(instance, work, key, sent, done)
	a.err = io.EOF
	return a
}

func lead(instance string, term int64, sent, done int) attempt {
	a := success(instance, Lead, 0, sent, done)
	a.term = term
	return a
}

// faultlessRound has the survivors a and b. The instance "gone" has stopped.
func faultlessRound() round {
	return round{
		began: at(0),
		attempts: []attempt{
			success("a", Order, 11, 10, 20), success("gone", Order, 12, 10, 21), success("b", Sale, 13, 10, 22),
			success("gone", Cache, 14, 10, 23), success("a", Event, 15, 10, 24), lead("gone", 1, 30, 40), lead("gone", 1, 100, 110),
		},
		survivors: map[string]survivor{"a": {at(0), keys{11: true, 12: true}}, "b": {at(0), keys{11: true, 12: true}}},
		before:    map[Work]keys{Cache: {2: true}},
		after:     map[Work]keys{Order: {11: true, 12: true}, Sale: {13: true}, Cache: {2: true, 14: true}, Event: {15: true}},
	}
}

func adding(attempts ...attempt) func(*round) {
	return func(r *round) { r.attempts = append(r.attempts, attempts...) }
}

func TestFaults(t *testing.T) {
	refused := lead("gone", 1, 300, 310)
	refused.err = io.EOF
	for _, c := range []struct {
		name   string
		change func(*round)
		want   map[Kind]int
	}{
		{"nothing happens", func(*round) {}, nil},
		{"a failed order needs no row and no notification", adding(failure("a", Order, 16, 200, 210)), map[Kind]int{Error: 1}},
		{"a listener ends", adding(failure("b", Listen, 16, 200, 210)), map[Kind]int{Error: 1}},
		{"a stopped instance has an error", adding(failure("gone", Sale, 16, 200, 210)), nil},

		{"one instance misses an order", func(r *round) { delete(r.survivors["b"].heard, 11) }, map[Kind]int{MissedNotification: 1}},
		{"one misses a stopped instance's order", func(r *round) { delete(r.survivors["a"].heard, 12) }, map[Kind]int{MissedNotification: 1}},
		{"one starts while orders are on their way", func(r *round) { r.survivors["c"] = survivor{started: at(15)} }, nil},
		{"one starts before them", func(r *round) { r.survivors["c"] = survivor{started: at(5)} }, map[Kind]int{MissedNotification: 2}},

		{"the leader changes", adding(lead("a", 2, 200, 210), lead("b", 3, 300, 310)), nil},
		{"the same instance leads again", adding(lead("a", 2, 200, 210), lead("b", 3, 300, 310), lead("a", 4, 400, 410)), nil},
		{"the old leader's answer is late", adding(lead("a", 2, 200, 210), lead("a", 2, 220, 230), lead("gone", 1, 190, 310)), nil},
		{"a whole term's answer is late", adding(lead("a", 3, 200, 210), lead("a", 3, 220, 230), lead("b", 2, 190, 310)), nil},
		{"the old leader's work is refused", adding(lead("a", 2, 200, 210), refused), nil},
		{"the old leader works on", adding(lead("a", 2, 200, 210), lead("gone", 1, 211, 220)), map[Kind]int{SecondLeader: 1}},

		{"an order is lost", func(r *round) { delete(r.after[Order], 12) }, map[Kind]int{LostRow: 1}},
		{"a sale is lost", func(r *round) { delete(r.after[Sale], 13) }, map[Kind]int{LostRow: 1}},
		{"an event is lost", func(r *round) { delete(r.after[Event], 15) }, map[Kind]int{LostAsyncRow: 1}},
		{"the cache loses an earlier round's row", func(r *round) { delete(r.after[Cache], 2) }, map[Kind]int{LostUnloggedRow: 1}},
		{"the cache is empty", func(r *round) { clear(r.after[Cache]) }, map[Kind]int{LostUnloggedRow: 2}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := faultlessRound()
			c.change(&r)
			verdict := r.judge()
			got := map[Kind]int{}
			for kind, faults := range verdict.Faults {
				got[kind] = len(faults)
			}
			if !maps.Equal(got, c.want) {
				t.Errorf("want %v, got:\n%s", c.want, verdict)
			}
			for _, err := range verdict.Faults[Error] {
				if !errors.Is(err, io.EOF) {
					t.Errorf("%v does not wrap the driver's error", err)
				}
			}
		})
	}
}

func TestPauses(t *testing.T) {
	r := round{
		began: at(1000),
		attempts: []attempt{
			lead("gone", 1, 1000, 1010),
			success("a", Order, 0, 1000, 1100), success("b", Order, 0, 1000, 1100), success("gone", Order, 0, 1000, 1100),
			success("b", Order, 0, 1200, 1300), // does not end the pause of a
			failure("a", Order, 0, 1200, 1400), // nor does this
			success("a", Campaign, 0, 1400, 1500),
			success("a", Order, 0, 1500, 1600),
			success("b", Sale, 0, 900, 1700),
			lead("b", 2, 1800, 1810),
			success("gone", Order, 0, 1200, 5000),
			success("late", Order, 0, 6000, 6100),
		},
		survivors: map[string]survivor{"a": {started: at(0)}, "b": {started: at(0)}, "late": {started: at(6000)}},
	}
	pauses := r.judge().Pauses
	for work, ms := range map[Work]int{Order: 500, Sale: 700, Lead: 800} {
		if want := time.Duration(ms) * time.Millisecond; pauses[work] != want {
			t.Errorf("the pause of %s is %s, want %s", work, pauses[work], want)
		}
	}
}

func TestVerdictShowsEveryCause(t *testing.T) {
	r := faultlessRound()
	for range 100 {
		r.attempts = append(r.attempts, failure("a", Order, 16, 200, 210))
	}
	rare := failure("b", Sale, 17, 300, 310)
	rare.err = io.ErrClosedPipe
	r.attempts = append(r.attempts, rare)
	want := "error: 101\n" + strings.Repeat("  00:00:00.200 to 00:00:00.210, order of a: EOF\n", 3) +
		"  00:00:00.300 to 00:00:00.310, sale of b: " + rare.err.Error() + "\n"
	if got := r.judge().String(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestFalseBelief(t *testing.T) {
	for ended, want := range map[int]time.Duration{250: 0, 900: 590 * time.Millisecond} {
		ending := lead("gone", 1, 200, ended)
		ending.err = io.EOF
		r := faultlessRound()
		adding(lead("a", 2, 300, 310), lead("a", 2, 500, 510), ending)(&r)
		if got := r.judge().FalseBelief; got != want {
			t.Errorf("a term that ends at %d ms: a false belief of %s, want %s", ended, got, want)
		}
	}
}
