// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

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
)

// TestMonitoring is about those who look at a cluster from outside: a person with a browser, a Prometheus with the files of
// compose/monitoring, and a script that gives an order over HTTP. They see how a primary dies.
func TestMonitoring(t *testing.T) {
	if os.Getenv("PGQ_MONITORING") == "" {
		t.Skip("played by make monitoring, because it needs a browser")
	}
	const port, project = 25461, "pgq-monitoring"
	root, token := t.TempDir(), strings.Repeat("0123456789abcdef", 2)+"-token"
	compose := filepath.Join(root, "compose")
	w := copyStack(t, root, project, port, filepath.Join(compose, "monitoring", "compose.yml"))
	w.edit(filepath.Join(compose, "docker-compose.yml"), `(?m)^    PGQUORUM_PEERS:`, "    PGQUORUM_API_TOKEN: "+token+"\n$0")
	w.edit(filepath.Join(compose, "monitoring", "prometheus.yml"), `interval: 5s`, "interval: 1s")
	w.edit(filepath.Join(compose, "monitoring", "alerts.yml"), `for: \w+`, "for: 1s") // nobody has time to wait
	look := onlooker(t)
	env := append(w.Environ(), "PROMETHEUS_IMAGE="+look, fmt.Sprintf("PROMETHEUS_PORT=%d", port+5), "PGQUORUM_API_TOKEN="+token)

	metrics := openPage(t, "metrics.md", env)
	metrics.dir = compose
	metrics.next("-f monitoring/compose.yml up -d")
	w.redundant(90 * time.Second)
	prom := prometheus(fmt.Sprintf("http://127.0.0.1:%d/api/v1/", port+5))
	w.rules(look)

	w.ordersOverHTTP(compose, env)
	w.seesAll(prom)
	w.panels(prom)
	w.scrapesOverTLS(prom, compose)

	eyes := start(t, docker.Options{Image: look, Flags: []string{"--init", "--network", project + "_default", "--entrypoint", "sleep"}, Args: []string{"600"}})
	page, err := browser.Open(w.ctx, "http://pg3:8008/", "docker", "exec", "-i", eyes.ID)
	w.must(err)
	w.shows(page, `document.querySelector("h1").innerText`, "^pg2 is the primary$")
	_, err = page.Eval("window.opened = 'once'")
	w.must(err)
	w.alerts(prom)

	next := w.failsOver("pg2")
	w.shows(page, `document.querySelector("h1").innerText`, "^"+next+" is the primary$")
	w.shows(page, `document.querySelector("#changes li").innerText`, `(?s)^`+next+`.*pg2's container died.*no primary for \d+\.\d\d s`)
	w.shows(page, `document.querySelectorAll("#bar .gap").length`, "^2$")
	w.shows(page, "window.opened", "^once$")
	w.alerts(prom, "NodeMissing", "NotRedundant")
	w.must(w.container("pg2").Restart(w.ctx))
	w.redundant(time.Minute)
	w.alerts(prom)

	order := func(path, body string) {
		ip, err := w.container("pg1").IP(w.ctx)
		w.must(err)
		_, err = docker.Run(w.ctx, nil, "curl", "-sS", "--fail-with-body", "--cacert", filepath.Join(compose, "ca.pem"), "--resolve", "pg1:8008:"+ip,
			"-H", "Authorization: Bearer "+token, "https://pg1:8008"+path, "-d", body)
		w.must(err)
	}
	order("/failover", `{"candidate": "pg2"}`)
	order("/pause", "")
	w.must(w.container("pg2").Kill(w.ctx))
	w.shows(page, `document.querySelector("h1").innerText`, "^No primary$")
	w.alerts(prom, "NoPrimary", "NodeMissing", "NotRedundant", "Paused")
	order("/switchover", `{"leader": "pg2"}`)
	order("/resume", "")
	w.must(w.container("pg2").Restart(w.ctx))
	w.redundant(time.Minute)
	w.alerts(prom)
}

// edit changes a copied file as its reader would.
func (w *world) edit(path, old, new string) {
	w.t.Helper()
	text, err := os.ReadFile(path)
	w.must(err)
	changed := regexp.MustCompile(old).ReplaceAllString(string(text), new)
	if changed == string(text) {
		w.t.Fatalf("%s has no %s", path, old)
	}
	w.must(os.WriteFile(path, []byte(changed), 0o644))
}

// onlooker is an image with Prometheus and a browser, as Debian has them.
func onlooker(t *testing.T) string {
	t.Helper()
	const name = "localhost/onlooker"
	dir := t.TempDir()
	text := "FROM " + official(t, "18") + "\nRUN printf '#!/bin/sh\\nexit 101' >/usr/sbin/policy-rc.d && chmod +x /usr/sbin/policy-rc.d && " +
		"apt-get update -qq -o Acquire::Check-Valid-Until=false && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends " +
		"prometheus chromium-headless-shell >/dev/null\nUSER root\nENTRYPOINT [\"prometheus\"]\nCMD []\n"
	if err := os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := docker.Command(deadline(t, 5*time.Minute), "build", "-q", "-t", name, dir); err != nil {
		t.Fatal(err)
	}
	return name
}

var digits = regexp.MustCompile(`\d+`)

// ordersOverHTTP runs the examples of docs/http.md, and holds the answers against those that the page shows.
func (w *world) ordersOverHTTP(dir string, env []string) {
	w.t.Helper()
	if w.primary() != "pg1" {
		_, err := w.exec(w.ctx, "pg1", "pgquorum switchover pg1")
		w.must(err)
		w.redundant(time.Minute)
	}
	ip, err := w.container("pg1").IP(w.ctx)
	w.must(err)
	p := openPage(w.t, "http.md", append(env, `BASH_FUNC_curl%%=() { command curl -sS --connect-to pg1:8008:`+ip+`:8008 "$@"; }`))
	p.env = append(p.env, "PWD="+dir)
	p.dir = dir
	text, err := os.ReadFile("../docs/http.md")
	w.must(err)
	for _, path := range []string{"switchover", "store"} {
		got := p.next("https://pg1:8008/" + path)
		if want := "```\n" + digits.ReplaceAllString(got, "N") + "```"; !strings.Contains(digits.ReplaceAllString(string(text), "N"), want) {
			w.t.Errorf("docs/http.md shows another answer than\n%s", got)
		}
		w.redundant(time.Minute)
	}
}

// prometheus is the address of one.
type prometheus string

type series struct {
	Metric map[string]string
	Value  [2]any
}

func (p prometheus) ask(ctx context.Context, path string, into any) error {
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
	err := p.ask(ctx, "query?query="+url.QueryEscape(expression), &data)
	return data.Result, err
}

// alerts waits until these alerts fire, or until none does. Others may fire too, since each has to last for a second only.
func (w *world) alerts(p prometheus, want ...string) {
	w.t.Helper()
	ctx, cancel := w.limit(45 * time.Second)
	defer cancel()
	began := time.Now()
	w.must(docker.Wait(ctx, fmt.Sprintf("the alerts %q", want), func(ctx context.Context) error {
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
	w.t.Logf("alerts %q after %s", want, time.Since(began).Round(time.Millisecond))
}

// scrapesOverTLS has Prometheus read the lines that prometheus.yml has as comments.
func (w *world) scrapesOverTLS(p prometheus, dir string) {
	w.t.Helper()
	ca, err := os.ReadFile(filepath.Join(dir, "ca.pem"))
	w.must(err)
	w.must(os.WriteFile(filepath.Join(dir, "monitoring", "ca.pem"), ca, 0o644))
	w.edit(filepath.Join(dir, "monitoring", "prometheus.yml"), `# (scheme|tls_config):`, "$1:")
	w.must(w.container("prometheus").Signal(w.ctx, "HUP"))
	ctx, cancel := w.limit(30 * time.Second)
	defer cancel()
	w.must(docker.Wait(ctx, "three nodes over TLS", func(ctx context.Context) error {
		var data struct {
			ActiveTargets []struct{ ScrapeURL, Health, LastError string }
		}
		err := p.ask(ctx, "targets", &data)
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

// seesAll: Prometheus has each metric that docs/metrics.md describes, and none of ours that it does not.
func (w *world) seesAll(p prometheus) {
	w.t.Helper()
	text, err := os.ReadFile("../docs/metrics.md")
	w.must(err)
	var described []string
	for _, m := range regexp.MustCompile("(?m)^\\| `(pgquorum_\\w+)` \\| (\\w+)").FindAllStringSubmatch(string(text), -1) {
		if strings.HasPrefix(m[1], "pgquorum_backup_") { // there are none without backups
			continue
		}
		if m[2] == "histogram" {
			described = append(described, m[1]+"_bucket", m[1]+"_count", m[1]+"_sum")
		} else {
			described = append(described, m[1])
		}
	}
	slices.Sort(described)
	ctx, cancel := w.limit(30 * time.Second)
	defer cancel()
	w.must(docker.Wait(ctx, "all metrics", func(ctx context.Context) error {
		var names []string
		err := p.ask(ctx, "label/__name__/values", &names)
		names = slices.DeleteFunc(names, func(n string) bool { return !strings.HasPrefix(n, "pgquorum_") })
		if err == nil && !slices.Equal(names, described) {
			err = fmt.Errorf("scraped are\n%q\ndescribed are\n%q", names, described)
		}
		return err
	}))
}

// panels: each panel of the dashboard has data.
func (w *world) panels(p prometheus) {
	w.t.Helper()
	text, err := os.ReadFile("../compose/monitoring/dashboard.json")
	w.must(err)
	var board struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	w.must(json.Unmarshal(text, &board))
	if len(board.Panels) == 0 {
		w.t.Error("the dashboard has no panels")
	}
	ctx, cancel := w.limit(30 * time.Second)
	defer cancel()
	for _, panel := range board.Panels {
		expression := strings.NewReplacer("$cluster", "pgquorum", "$__rate_interval", "1m").Replace(panel.Targets[0].Expr)
		w.must(docker.Wait(ctx, "data for the panel "+panel.Title, func(ctx context.Context) error {
			data, err := p.query(ctx, expression)
			if err == nil && (len(data) == 0 || data[0].Value[1] == "NaN") {
				err = fmt.Errorf("%s gives %v", expression, data)
			}
			return err
		}))
	}
}

// shows waits until an expression in the open page has a value.
func (w *world) shows(p *browser.Page, js, want string) {
	w.t.Helper()
	ctx, cancel := w.limit(20 * time.Second)
	defer cancel()
	w.must(docker.Wait(ctx, "the page to show "+want, func(context.Context) error {
		got, err := p.Eval(js)
		if err == nil && !regexp.MustCompile(want).MatchString(got) {
			err = fmt.Errorf("%s is %q", js, got)
		}
		return err
	}))
}

// hours are the metrics of a cluster, in a good hour and in a bad one. _: they end after nine minutes. +: they grow.
const hours = `
  up{job="pgquorum", cluster="c", instance="pg1:8008"} 1 0
  pgquorum_serving{job="pgquorum", cluster="c", instance="pg1:8008"} 1 0
  pgquorum_commit_stuck_seconds{cluster="c"} 0 11
  pgquorum_one_copy{cluster="c"} 0 1
  pgquorum_last_loss_timestamp_seconds{cluster="c"} -86400 3600
  pgquorum_redundant{cluster="c"} 1 0
  pgquorum_trouble{cluster="c"} 0 1
  pgquorum_replication_lag_bytes{cluster="c", peer="pg2"} 1e6 1e9
  pgquorum_wal_kept_bytes{cluster="c", peer="pg2"} 0 1e6
  pgquorum_wal_disk_free_bytes{cluster="c"} 1e10 0
  pgquorum_wal_position_bytes{cluster="c"} 1e6 1e9
  pgquorum_replay_position_bytes{cluster="c"} 1e6 1e6
  pgquorum_backup_expected{cluster="c"} 1 1
  pgquorum_backup_behind_seconds{cluster="c"} 3 _
  pgquorum_backup_last_timestamp_seconds{cluster="c"} -86400 -172800
  pgquorum_backup_trial_overdue{cluster="c"} 0 1
  pgquorum_paused{cluster="c"} 0 1
  pgquorum_writes_refused{cluster="c"} 0 1
  pgquorum_gateway_waiting{cluster="c", gateway="db"} 0 1
  pgquorum_gateway_clients{cluster="c", gateway="db"} 1 _
  pgquorum_gateway_refused_total{cluster="c", gateway="db", reason="late"} 0 +`

// hoursTest is a file for promtool: so many alerts fire in a bad hour, and none in a good one.
func hoursTest(alerts int) string {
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

// rules plays both hours to Prometheus, with the alerts as they are shipped.
func (w *world) rules(image string) {
	w.t.Helper()
	dir, err := filepath.Abs("../compose/monitoring")
	w.must(err)
	alerts, err := os.ReadFile(filepath.Join(dir, "alerts.yml"))
	w.must(err)
	test := filepath.Join(w.t.TempDir(), "test.yml")
	w.must(os.WriteFile(test, []byte(hoursTest(strings.Count(string(alerts), "- alert:"))), 0o644))
	_, err = docker.Command(w.ctx, "run", "--rm", "-v", dir+":/rules:ro", "-v", test+":/test.yml:ro", "--entrypoint", "promtool", image, "test", "rules", "/test.yml")
	w.must(err)
}
