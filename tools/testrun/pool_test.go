// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

// secondPool takes a second for each job, and fails those called broken.
func secondPool() pool {
	return pool{
		size:     map[load]int{alone: 1, oneCPU: 2, waiting: 3},
		finished: func(result) {},
		execute: func(j job) result {
			r := result{Job: j.name, Passed: 1}
			if strings.HasSuffix(j.name, "broken") {
				r = failure(j.name, "broken")
			}
			r.Began, r.Ended = time.Now(), <-time.After(time.Second)
			return r
		},
	}
}

func TestSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		image, link := build("image"), job{name: "build/link", load: oneCPU}
		start := time.Now()
		results := secondPool().run(t.Context(), withBuilds([]job{
			{name: "lint"}, {name: "sim", load: oneCPU}, {name: "model", load: oneCPU},
			{name: "a", load: waiting, after: []job{image}}, {name: "b", load: waiting}, {name: "c", load: waiting},
			{name: "d", load: waiting, after: []job{image, link}}, {name: "bench"},
		}))
		got := map[string]float64{}
		for _, r := range results {
			got[r.Job] = r.Began.Sub(start).Seconds()
		}
		want := map[string]float64{"lint": 0, "sim": 1, "model": 1, "build/image": 2, "build/link": 3, "a": 4, "b": 4, "c": 4, "d": 5, "bench": 6}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("starts in seconds (-want +got):\n%s", diff)
		}
		if busy := busyTime(results); busy != 7*time.Second {
			t.Errorf("busy for %v, want 7s", busy)
		}
	})
}

func TestFailedBuildFailsWhatNeedsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		image := job{name: "build/image", load: oneCPU, after: []job{{name: "build/broken", load: oneCPU}}}
		results := secondPool().run(t.Context(), withBuilds([]job{{name: "e2e", after: []job{image}}, {name: "unit"}}))
		if got, want := total(results), (counts{Passed: 1, Failed: 3}); got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestInterrupt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()
		p, finished := secondPool(), ""
		p.finished = func(r result) { finished += r.Job }
		got := total(p.run(ctx, []job{{name: "a"}, {name: "b"}, {name: "c"}}))
		if finished != "a" || got != (counts{Passed: 1, Failed: 1}) {
			t.Errorf("%q finished, with %v; want only a, and a failure", finished, got)
		}
	})
}
