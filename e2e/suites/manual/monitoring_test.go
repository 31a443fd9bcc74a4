// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/browser"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestMonitoring observes a failover from outside: with a browser, with Prometheus configured by compose/monitoring,
// and with a script that uses the HTTP API.
func TestMonitoring(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	root, token := t.TempDir(), strings.Repeat("0123456789abcdef", 2)+"-token"
	compose := filepath.Join(root, "compose")
	tc := harness.NewClusterFromCopy(t, root, filepath.Join(compose, "monitoring", "compose.yml"))
	editFile(tc, filepath.Join(compose, "docker-compose.yml"), `(?m)^    PGQUORUM_PEERS:`, "    PGQUORUM_API_TOKEN: "+token+"\n$0")
	editFile(tc, filepath.Join(compose, "monitoring", "prometheus.yml"), `interval: 5s`, "interval: 1s")
	editFile(tc, filepath.Join(compose, "monitoring", "alerts.yml"), `for: \w+`, "for: 1s") // to keep the test short
	look := monitoringImage(t)
	env := append(tc.Environ(), "PROMETHEUS_IMAGE="+look, fmt.Sprintf("PROMETHEUS_PORT=%d", tc.Slot.SparePorts()[0]), "PGQUORUM_API_TOKEN="+token)

	metrics := harness.NewDocShell(t, env)
	metrics.Dir = compose
	metrics.Run("metrics-up")
	tc.AwaitRedundancy()
	prom := prometheus(fmt.Sprintf("http://127.0.0.1:%d/api/v1/", tc.Slot.SparePorts()[0]))
	checkAlertRules(tc, look)

	checkHTTPExamples(tc, compose, env)
	checkScrapedMetrics(tc, prom)
	checkDashboardPanels(tc, prom)
	checkScrapeOverTLS(tc, prom, compose)

	eyes := harness.StartContainer(t, docker.Options{Image: look, Flags: []string{"--init", "--network", tc.Project() + "_default", "--entrypoint", "sleep"}, Args: []string{"600"}})
	page, err := browser.Open(tc.Ctx, "http://pg3:8008/", "docker", "exec", "-i", eyes.ID)
	tc.Must(err)
	waitPageShows(tc, page, `document.querySelector("#answers dd").innerText`, "^pg2$")
	waitPageShows(tc, page, `document.querySelector("#gateways").innerText`, `primary: \d+ client`)
	waitPageShows(tc, page, `document.querySelector("#nodes").innerText`, `B free · PostgreSQL \d+`)
	waitPageShows(tc, page, `document.querySelector("#seen").innerText`, " UTC$")
	waitPageShows(tc, page, `document.querySelector("#plots").innerText`, "(?s)Commits/s.*Lag.*Free space")
	_, err = page.Eval("window.opened = 'once'")
	tc.Must(err)
	waitAlerts(tc, prom)

	next := tc.KillAndAwaitFailover("pg2")
	waitPageShows(tc, page, `document.querySelector("#answers dd").innerText`, "^"+next+"$")
	waitPageShows(tc, page, `document.querySelector("#changes li").innerText`, `(?s)^`+next+`.*pg2's container died.*no primary for \d+\.\d\d s`)
	waitPageShows(tc, page, `document.querySelectorAll("#bar .gap").length`, "^2$")
	waitPageShows(tc, page, "window.opened", "^once$")
	waitAlerts(tc, prom, "NodeMissing", "NotRedundant")
	tc.Must(tc.ContainerOf("pg2").Restart(tc.Ctx))
	tc.AwaitRedundancy()
	waitAlerts(tc, prom)

	order := func(path, body string) {
		ip, err := tc.ContainerOf("pg1").IP(tc.Ctx)
		tc.Must(err)
		_, err = docker.Run(tc.Ctx, nil, "curl", "-sS", "--fail-with-body", "--cacert", filepath.Join(compose, "ca.pem"), "--resolve", "pg1:8008:"+ip,
			"-H", "Authorization: Bearer "+token, "https://pg1:8008"+path, "-d", body)
		tc.Must(err)
	}
	order("/failover", `{"candidate": "pg2"}`)
	order("/pause", "")
	tc.Must(tc.ContainerOf("pg2").Kill(tc.Ctx))
	waitPageShows(tc, page, `document.querySelector("h1").innerText`, "accepts no writes")
	waitPageShows(tc, page, `document.querySelector("#findings").innerText`, "^there is no primary")
	waitPageShows(tc, page, `document.querySelector("#bar").lastChild.className`, "^gap now$")
	waitAlerts(tc, prom, "NoPrimary", "NodeMissing", "NotRedundant", "Paused")
	order("/switchover", `{"leader": "pg2"}`)
	order("/resume", "")
	tc.Must(tc.ContainerOf("pg2").Restart(tc.Ctx))
	tc.AwaitRedundancy()
	waitAlerts(tc, prom)
}

// editFile replaces a regular expression in a copied file.
func editFile(tc *harness.Cluster, path, old, new string) {
	tc.T.Helper()
	text, err := os.ReadFile(path)
	tc.Must(err)
	changed := regexp.MustCompile(old).ReplaceAllString(string(text), new)
	if changed == string(text) {
		tc.T.Fatalf("%s has no %s", path, old)
	}
	tc.Must(os.WriteFile(path, []byte(changed), 0o644))
}

// monitoringImage builds an image with Debian's Prometheus and Chromium.
func monitoringImage(t *testing.T) string {
	t.Helper()
	return debianImage(t, "localhost/onlooker", "prometheus chromium-headless-shell", "prometheus")
}

// debianImage builds an image with some of Debian's packages, and returns its name.
func debianImage(t *testing.T, name, packages, entrypoint string) string {
	t.Helper()
	dir := t.TempDir()
	text := "FROM " + harness.OfficialImage(t, "18") + "\nRUN printf '#!/bin/sh\\nexit 101' >/usr/sbin/policy-rc.d && chmod +x /usr/sbin/policy-rc.d && " +
		"apt-get update -qq -o Acquire::Check-Valid-Until=false && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends " +
		packages + " >/dev/null\nUSER root\nENTRYPOINT [\"" + entrypoint + "\"]\nCMD []\n"
	if err := os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := docker.Command(harness.Deadline(t, 5*time.Minute), "build", "-q", "-t", name, dir); err != nil {
		t.Fatal(err)
	}
	return name
}

var digits = regexp.MustCompile(`\d+`)

// checkHTTPExamples runs the examples of docs/reference/api.md, and compares the responses with those on the page.
func checkHTTPExamples(tc *harness.Cluster, dir string, env []string) {
	tc.T.Helper()
	if tc.PrimaryNode() != "pg1" {
		_, err := tc.Exec(tc.Ctx, "pg1", "pgquorum switchover pg1")
		tc.Must(err)
		tc.AwaitRedundancy()
	}
	ip, err := tc.ContainerOf("pg1").IP(tc.Ctx)
	tc.Must(err)
	p := harness.NewDocShell(tc.T, append(env, `BASH_FUNC_curl%%=() { command curl -sS --connect-to pg1:8008:`+ip+`:8008 "$@"; }`))
	p.Env = append(p.Env, "PWD="+dir)
	p.Dir = dir
	for _, example := range []struct{ request, response string }{
		{"api-http-switchover", "api-http-switchover-output"},
		{"api-http-store", "api-http-store-output"},
	} {
		got, want := p.Run(example.request), manual.Block(tc.T, example.response)+"\n"
		if digits.ReplaceAllString(got, "N") != digits.ReplaceAllString(want, "N") {
			tc.T.Errorf("block %s shows another response than\n%s", example.response, got)
		}
		tc.AwaitRedundancy()
	}
}

// prometheus is the base URL of a Prometheus API.
type prometheus string

type series struct {
	Metric map[string]string
	Value  [2]any
}

func (p prometheus) get(ctx context.Context, path string, into any) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, string(p)+path, nil)
	if err != nil {
		return err
	}
	res, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	var answer struct {
		Error string
		Data  json.RawMessage
	}
	if err := json.NewDecoder(res.Body).Decode(&answer); err != nil {
		return err
	}
	if answer.Error != "" {
		return errors.New(answer.Error)
	}
	return json.Unmarshal(answer.Data, into)
}

func (p prometheus) query(ctx context.Context, expression string) ([]series, error) {
	var data struct{ Result []series }
	err := p.get(ctx, "query?query="+url.QueryEscape(expression), &data)
	return data.Result, err
}

// waitAlerts waits until these alerts fire or, if none is given, until none does. Others may fire too, since `for` is
// shortened to a second.
func waitAlerts(tc *harness.Cluster, p prometheus, want ...string) {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(45 * time.Second)
	defer cancel()
	began := time.Now()
	tc.Must(docker.Wait(ctx, fmt.Sprintf("the alerts %q", want), func(ctx context.Context) error {
		list, err := p.query(ctx, `count by (alertname) (ALERTS{alertstate="firing"})`)
		got := []string{}
		for _, s := range list {
			got = append(got, strings.TrimPrefix(s.Metric["alertname"], "Pgquorum"))
		}
		lacks := func(name string) bool { return !slices.Contains(got, name) }
		if err == nil && (slices.ContainsFunc(want, lacks) || len(want) == 0 && len(got) > 0) {
			err = fmt.Errorf("there are %q", got)
		}
		return err
	}))
	tc.T.Logf("alerts %q after %s", want, time.Since(began).Round(time.Millisecond))
}

// checkScrapeOverTLS enables the commented-out TLS lines of prometheus.yml.
func checkScrapeOverTLS(tc *harness.Cluster, p prometheus, dir string) {
	tc.T.Helper()
	ca, err := os.ReadFile(filepath.Join(dir, "ca.pem"))
	tc.Must(err)
	tc.Must(os.WriteFile(filepath.Join(dir, "monitoring", "ca.pem"), ca, 0o644))
	editFile(tc, filepath.Join(dir, "monitoring", "prometheus.yml"), `# (scheme|tls_config):`, "$1:")
	tc.Must(tc.ContainerOf("prometheus").Signal(tc.Ctx, "HUP"))
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "three nodes over TLS", func(ctx context.Context) error {
		var data struct {
			ActiveTargets []struct{ ScrapeURL, Health, LastError string }
		}
		err := p.get(ctx, "targets", &data)
		n := 0
		for _, t := range data.ActiveTargets {
			if strings.HasPrefix(t.ScrapeURL, "https://") && t.Health == "up" {
				n++
			}
		}
		if err == nil && n != 3 {
			err = fmt.Errorf("there are %+v", data)
		}
		return err
	}))
}

// checkScrapedMetrics: Prometheus has exactly the pgquorum metrics that docs/reference/metrics.md describes.
func checkScrapedMetrics(tc *harness.Cluster, p prometheus) {
	tc.T.Helper()
	text, err := os.ReadFile("docs/reference/metrics.md")
	tc.Must(err)
	var described []string
	for _, m := range regexp.MustCompile("(?m)^\\| `(pgquorum_\\w+)` \\| (\\w+)").FindAllStringSubmatch(string(text), -1) {
		if strings.HasPrefix(m[1], "pgquorum_backup_") && m[1] != "pgquorum_backup_expected" { // absent without backups
			continue
		}
		if strings.HasPrefix(m[1], "pgquorum_follow_") || m[1] == "pgquorum_problem" { // only in a standby cluster, or with a problem
			continue
		}
		if m[2] == "histogram" {
			described = append(described, m[1]+"_bucket", m[1]+"_count", m[1]+"_sum")
		} else {
			described = append(described, m[1])
		}
	}
	slices.Sort(described)
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "all metrics", func(ctx context.Context) error {
		var names []string
		err := p.get(ctx, "label/__name__/values", &names)
		names = slices.DeleteFunc(names, func(n string) bool { return !strings.HasPrefix(n, "pgquorum_") || n == "pgquorum_problem" })
		if err == nil && !slices.Equal(names, described) {
			err = fmt.Errorf("scraped are\n%q\ndescribed are\n%q", names, described)
		}
		return err
	}))
}

// checkDashboardPanels: each panel of the dashboard has data.
func checkDashboardPanels(tc *harness.Cluster, p prometheus) {
	tc.T.Helper()
	text, err := os.ReadFile("compose/monitoring/dashboard.json")
	tc.Must(err)
	var board struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	tc.Must(json.Unmarshal(text, &board))
	if len(board.Panels) == 0 {
		tc.T.Error("the dashboard has no panels")
	}
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	for _, panel := range board.Panels {
		expression := strings.NewReplacer("$cluster", "pgquorum", "$__rate_interval", "1m").Replace(panel.Targets[0].Expr)
		tc.Must(docker.Wait(ctx, "data for the panel "+panel.Title, func(ctx context.Context) error {
			data, err := p.query(ctx, expression)
			if err == nil && (len(data) == 0 || data[0].Value[1] == "NaN") {
				err = fmt.Errorf("%s gives %v", expression, data)
			}
			return err
		}))
	}
}

// waitPageShows waits until an expression in the open page has a value.
func waitPageShows(tc *harness.Cluster, p *browser.Page, js, want string) {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "the page to show "+want, func(context.Context) error {
		got, err := p.Eval(js)
		if err == nil && !regexp.MustCompile(want).MatchString(got) {
			err = fmt.Errorf("%s is %q", js, got)
		}
		return err
	}))
}

// hours holds each metric's value in a good hour and in a bad one. _: the series ends after nine minutes. +: it grows.
const hours = `
  up{job="pgquorum", cluster="c", instance="pg1:8008"} 1 0
  pgquorum_serving{job="pgquorum", cluster="c", instance="pg1:8008"} 1 0
  pgquorum_commit_stuck_seconds{cluster="c"} 0 11
  pgquorum_one_copy{cluster="c"} 0 1
  pgquorum_last_loss_timestamp_seconds{cluster="c"} -86400 3600
  pgquorum_forged_acknowledgements_total{cluster="c"} 0 +
  pgquorum_redundant{cluster="c"} 1 0
  pgquorum_config_held{cluster="c"} 0 1
  pgquorum_config_invalid{cluster="c"} 0 0
  pgquorum_trouble{cluster="c"} 0 1
  pgquorum_replication_lag_bytes{cluster="c", peer="pg2"} 1e6 1e9
  pgquorum_wal_kept_bytes{cluster="c", peer="pg2"} 0 1e6
  pgquorum_wal_disk_free_bytes{cluster="c"} 1e10 0
  pgquorum_disk_low{cluster="c"} 0 1
  pgquorum_clone_space_missing_bytes{cluster="c"} 0 1e9
  pgquorum_wal_position_bytes{cluster="c"} 1e6 1e9
  pgquorum_replay_position_bytes{cluster="c"} 1e6 1e6
  pgquorum_backup_expected{cluster="c"} 1 1
  pgquorum_backup_behind_seconds{cluster="c"} 3 _
  pgquorum_backup_last_timestamp_seconds{cluster="c"} -86400 -172800
  pgquorum_backup_trial_overdue{cluster="c"} 0 1
  pgquorum_problem{cluster="c", code="wraparound", severity="error"} 0 1
  pgquorum_paused{cluster="c"} 0 1
  pgquorum_writes_refused{cluster="c"} 0 1
  pgquorum_gateway_waiting{cluster="c", gateway="db"} 0 1
  pgquorum_gateway_clients{cluster="c", gateway="db"} 1 _
  pgquorum_gateway_refused_total{cluster="c", gateway="db", reason="late"} 0 +`

// promtoolTest returns a promtool test file: all alerts fire in the bad hour, and none in the good one.
func promtoolTest(alerts int) string {
	text := "rule_files: [/rules/alerts.yml]\ntests:\n"
	for hour, sum := range []int{0, alerts} {
		text += "  - interval: 1m\n    input_series:\n"
		for line := range strings.Lines(strings.TrimSpace(hours)) {
			series, values, _ := strings.Cut(strings.TrimSpace(line), "} ")
			value := strings.Fields(values)[hour]
			switch value {
			case "_":
				value = "1x9 _x191"
			case "+":
				value = "0+1x200"
			default:
				value += "x200"
			}
			text += fmt.Sprintf("      - {series: '%s}', values: '%s'}\n", series, value)
		}
		samples := ""
		if sum > 0 {
			samples = fmt.Sprintf("{value: %d}", sum)
		}
		text += fmt.Sprintf("    promql_expr_test: [{expr: 'count(count by (alertname) (ALERTS{alertstate=\"firing\"}))', eval_time: 68m, exp_samples: [%s]}]\n", samples)
	}
	return text
}

// checkAlertRules runs promtool on the shipped alerts.
func checkAlertRules(tc *harness.Cluster, image string) {
	tc.T.Helper()
	dir, err := filepath.Abs("compose/monitoring")
	tc.Must(err)
	alerts, err := os.ReadFile(filepath.Join(dir, "alerts.yml"))
	tc.Must(err)
	test := filepath.Join(tc.T.TempDir(), "test.yml")
	tc.Must(os.WriteFile(test, []byte(promtoolTest(strings.Count(string(alerts), "- alert:"))), 0o644))
	_, err = docker.Command(tc.Ctx, "run", "--rm", "-v", dir+":/rules:ro", "-v", test+":/test.yml:ro", "--entrypoint", "promtool", image, "test", "rules", "/test.yml")
	tc.Must(err)
}
