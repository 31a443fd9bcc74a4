// SPDX-License-Identifier: Apache-2.0

package api

import (
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// scrape is what a scrape shows of ours.
func scrape(t *testing.T, v *view.View, c *Counters) string {
	t.Helper()
	w := serveRequest(NewHTTP(Options{Node: &fakeNode{view: v}, Counters: c}), http.MethodGet, "/metrics")
	if w.Code != http.StatusOK {
		t.Fatalf("code %d: %s", w.Code, w.Body)
	}
	var b strings.Builder
	for line := range strings.Lines(w.Body.String()) {
		if strings.Contains(line, "pgquorum_") {
			b.WriteString(line)
		}
	}
	return b.String()
}

func TestMetrics(t *testing.T) {
	c := NewCounters(func() uint64 { return 1 })
	c.Decision("F250")
	c.Election(cluster.CauseEvidence)
	c.Task("promote", "ok", 12*time.Millisecond)
	c.OverrideRepairs(1)
	c.RogueSender()
	c.CancelledWaits(2)
	c.Discarded(3)
	c.request("switchover", "ok")
	v := onPrimary()
	v.Local.LagS = new(int64(3))
	v.DroppedLogLines, v.IDAges = 4, &view.IDAges{Transaction: 5000, Multixact: 60}
	text := scrape(t, v, c)
	for line := range strings.Lines(scrape(t, following("pg2"), nil)) {
		if strings.Contains(line, "pgquorum_follow_") {
			text += line
		}
	}
	for line := range strings.Lines(scrape(t, following("pg1"), nil)) {
		if strings.Contains(line, "pgquorum_problem") {
			text += line
		}
	}
	golden(t, "testdata/metrics.txt", text)
	described := map[string]bool{}
	for _, m := range append(viewMetrics(), counters()...) {
		described[m.name] = true
		for _, want := range []string{"# HELP " + m.name + " ", "# TYPE " + m.name + " " + m.kind + "\n"} {
			if !strings.Contains(text, want) {
				t.Errorf("a scrape has no %q", want)
			}
		}
		if !strings.HasSuffix(m.help, ".") {
			t.Errorf("%s: the help is no sentence: %s", m.name, m.help)
		}
	}
	for _, m := range regexp.MustCompile(`(?m)^# TYPE (\S+)`).FindAllStringSubmatch(text, -1) {
		if !described[m[1]] {
			t.Errorf("%s is not in docs/reference/metrics.md", m[1])
		}
	}
}

// TestMetricsInEverySituation: no situation spoils a scrape, as doubled series would.
func TestMetricsInEverySituation(t *testing.T) {
	for _, s := range situations() {
		if text := scrape(t, s.view, nil); !strings.Contains(text, "pgquorum_build_info") {
			t.Errorf("%s: %s", s.name, text)
		}
	}
	v := onPrimary()
	v.State.Members = append(v.State.Members, cluster.Member{Inc: 0x4444, Name: "pg3", Voter: true}) // both are members for a moment
	v.Local.Senders = append(v.Local.Senders, cluster.Sender{App: cluster.SyncName("pg3", 0x4444, 2), Flush: end, State: "streaming"})
	if text := scrape(t, v, nil); strings.Count(text, `pgquorum_replication_lag_bytes{peer="pg3"}`) != 1 {
		t.Error(text)
	}
}

// TestGatewayLabels: a gateway's statistics reach labels and terminals only as known values and plain hostnames.
func TestGatewayLabels(t *testing.T) {
	v := onPrimary()
	v.Gateways = []view.Gateway{
		{Name: "a\x1b[2J\xff\n" + strings.Repeat("b", 100), Ports: []view.GatewayPort{{Leads: "astray", Refused: map[string]uint64{"dull": 1, "late": 2}}}},
		{Name: "\"", Ports: []view.GatewayPort{{Leads: "primary"}}},
	}
	text := scrape(t, v, nil)
	for _, want := range []string{
		`pgquorum_gateway_refused_total{gateway="a2J` + strings.Repeat("b", 61) + `",port="other",reason="other"} 3`,
		`pgquorum_gateway_refused_total{gateway="unknown",port="primary",reason="other"} 0`,
	} {
		if !strings.Contains(text, want+"\n") {
			t.Errorf("no %s in:\n%s", want, text)
		}
	}
	if doc := indented(t, Status(v)); strings.Contains(doc, "astray") || strings.Contains(doc, "dull") || strings.Contains(doc, "u001b") {
		t.Error(doc)
	}
}
