// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"testing"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/api/verdict"
	"github.com/pgquorum/pgquorum/e2e/browser"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// countFindings is a script that counts the boxes below the verdict.
const countFindings = `document.querySelectorAll("#findings > div").length`

// TestPageOfOutage shows the page two statuses of a real cluster: while a mistyped option kept Postgres from starting on
// any node, and afterwards. All containers had been replaced, so no node knew when the outage began.
func TestPageOfOutage(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root)
	if _, err := docker.Run(t.Context(), nil, "images/prepare", "chromium"); err != nil {
		t.Fatal(err)
	}
	// The share of the bar that shows no primary, in tenths.
	const gaps = `Math.round(10 * [...document.querySelectorAll("#bar .gap")].reduce((n, e) => n + e.offsetWidth, 0) / at("bar").offsetWidth)`
	for _, c := range []struct{ name, now, level, text, boxes, gaps string }{
		{"outage", "2027-01-04T09:08:27Z", "critical", "because Postgres fails on db1, db2, db3: postgres exited", "1", "5"},
		{"outage-over", "2027-01-04T09:09:39Z", "healthy", "no primary for at least 1 min", "0", "5"},
	} {
		page, err := browser.Open(t.Context(), servePage(t, c.name, c.now))
		if err != nil {
			t.Fatal(err)
		}
		onlooker{t: t, page: page}.awaitPage(c.name, c.level, regexp.MustCompile(c.text))
		for script, want := range map[string]string{countFindings: c.boxes, gaps: c.gaps} {
			if got, err := page.Eval(script); got != want {
				t.Errorf("%s: %s is %s, want %s (%v)", c.name, script, got, want, err)
			}
		}
	}
}

// servePage serves the page with a recorded status and a clock that stands still, and returns its URL.
func servePage(t *testing.T, recording, now string) string {
	t.Helper()
	read := func(path string) []byte {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	var d status.Doc
	if err := json.Unmarshal(read("e2e/suites/manual/testdata/"+recording+".json"), &d); err != nil {
		t.Fatal(err)
	}
	d.RemoveDetails()
	page := append(read("api/page.html"), `<script>Date.now = () => Date.parse("`+now+`")</script>`...)
	answers := map[string]any{"/status": d, "/verdict": verdict.Of(d), "/trends": map[string]any{"samples": []any{}}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if answer, found := answers[r.URL.Path]; found {
			_ = json.NewEncoder(w).Encode(answer) // the page shows that it failed
			return
		}
		_, _ = w.Write(page)
	}))
	t.Cleanup(server.Close)
	return server.URL
}
