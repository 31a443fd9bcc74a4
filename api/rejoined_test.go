// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster/view"
)

func TestHasRejoined(t *testing.T) {
	var b strings.Builder
	for _, s := range situations() {
		if a := hasRejoined(s.view); a.ok || inService(s.view).ok {
			b.WriteString(s.name + ": " + cmp.Or(a.why, "yes") + "\n")
		}
	}
	golden(t, "testdata/rejoined.txt", b.String())
}

func TestRejoinedOverTime(t *testing.T) {
	views := map[string]*view.View{}
	for _, s := range situations() {
		views[s.name] = s.view
	}
	type step struct {
		situation     string
		first, passes bool
	}
	const alone = "alone after a stop of all"
	for name, steps := range map[string][]step{
		"later trouble is no reason to kill it": {{"cloning", false, false}, {"standby", false, true}, {"standby cut off", false, true}},
		"the others run, and it finds none":     {{alone, false, false}, {alone, false, false}, {"forming", false, false}},
		"a cold start":                          {{alone, true, false}, {alone, true, true}, {alone, false, true}},
		"single lookups fail":                   {{alone, true, false}, {alone, false, false}, {alone, true, false}},
		"DNS fails beside a primary":            {{"cloning", true, false}, {"cloning", true, false}},
	} {
		node, first := &fakeNode{}, false
		h := NewLocal(Options{Node: node, FirstTask: func(context.Context) bool { return first }})
		for i, s := range steps {
			node.view, first = views[s.situation], s.first
			if w := serveRequest(h, http.MethodGet, status.PathHealth+"?rejoined=1"); (w.Code == http.StatusOK) != s.passes {
				t.Errorf("%s, check %d: %d %s", name, i+1, w.Code, w.Body)
			}
		}
	}
}
