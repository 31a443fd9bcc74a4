// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/internal/needs"
)

// suites are third-party test suites: shell commands that run them in a directory of the e2e/regress image. Each prints
// "ok" or "not ok" per test, like pg_regress. If fewer than least pass, the setup is broken.
var suites = []struct {
	name, dir string
	least     int
	line      string
}{
	// The test "subscription" prints synchronous_commit, which the primary may raise at any moment (PROTOCOL 3.7.c).
	{"postgres", "regress", 200, `sed 's/ subscription\b//' parallel_schedule >/tmp/schedule
		./pg_regress --dlpath=. --schedule=/tmp/schedule --max-concurrent-tests=20 $server`},
	{"isolation", "isolation", 110, "./pg_isolation_regress --schedule=isolation_schedule $server"},
	{"libpq", "modules/libpq_pipeline", 26, `for t in $(./libpq_pipeline tests); do for v in 3.0 latest; do
		try $t-$v ./libpq_pipeline -r 700 $t "max_protocol_version=$v"; done; done`},
	{"node", "node", 60, "node script/create-test-tables.js; for f in $(find test/integration -name '*-tests.js' | sort); do try $f node $f; done"},
	{"pgx", "", 1000, ""}, // it runs here: see pgx
}

// results are the outcomes of a suite's tests.
type results struct {
	tests   map[string]string        // "pass", "fail" or "skip"
	printed func(test string) string // by one that failed
}

// TestRegress runs the test suites of Postgres and two drivers directly, then through a gateway's session-keeping port.
// The same tests must pass.
func TestRegress(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Alone) // pgx's tests of cancellation have deadlines
	res, err := docker.Run(harness.Deadline(t, 15*time.Minute), nil, "docker", "build", "-q", "-t", "pgquorum-regress", "--build-arg", "BASE="+harness.OfficialImage(t, "18"), "e2e/regress")
	if err != nil {
		t.Fatal(err)
	}
	box := strings.TrimSpace(res.Stdout)
	for _, s := range suites {
		t.Run(s.name, func(t *testing.T) {
			run := func(gateway bool) results {
				host, sh := newServer(t, box, gateway)
				if s.name == "pgx" {
					return runPgxTests(t, host, sh)
				}
				return runSuite(sh, s.dir, s.line)
			}
			direct, through := run(false), run(true)
			all := maps.Clone(direct.tests)
			maps.Copy(all, through.tests)
			passed, failed := 0, ""
			for _, name := range slices.Sorted(maps.Keys(all)) {
				switch was, is := direct.tests[name], through.tests[name]; {
				case is != was:
					t.Errorf("%s: %q on the server, %q through a gateway\n%s\n%s", name, was, is, direct.printed(name), through.printed(name))
				case is == "pass":
					passed++
				case is == "fail":
					failed += "\n" + name
				}
			}
			if t.Logf("%d tests pass both ways, and these fail both ways:%s", passed, failed); passed < s.least {
				t.Errorf("%d tests pass, want %d at least", passed, s.least)
			}
		})
	}
}

// newServer starts a server for one suite, optionally with a gateway. It shares a volume with the tests, because
// Postgres' tests make the server read and write files. sh runs a command in the tests' container and returns its
// output.
func newServer(t *testing.T, box string, gateway bool) (host string, sh func(line string) string) {
	t.Helper()
	net, files := harness.NewNetwork(t), harness.NewVolume(t)
	c := harness.StartContainer(t, docker.Options{ // Docker fills the volume for the first container that uses it
		Image: box, Env: []string{"PGUSER=postgres", "PGPASSWORD=" + harness.Password, "PGDATABASE=postgres"},
		Flags: []string{"--init", "--network", net, "-v", files + ":/tests"},
	})
	node := harness.StartContainer(t, docker.Options{Flags: harness.MemberFlags("pg1", "pg1", "--network", net, "--network-alias", "pg1", "-p", "127.0.0.1::5432", "-v", files+":/tests",
		"-e", "POSTGRES_PASSWORD="+harness.Password, "-e", "PGQUORUM_GATEWAY_KEY="+harness.AnotherSecret)})
	harness.WaitServing(t, node)
	if gateway {
		node = harness.StartGatewayIn(t, net, "pg1", harness.AnotherSecret)
	}
	host, err := node.IP(harness.Deadline(t, harness.HangTimeout))
	if err != nil {
		t.Fatal(err)
	}
	return host, func(line string) string {
		t.Helper()
		res, err := c.Exec(harness.Deadline(t, 20*time.Minute), "bash", "-c", "export PGHOST="+host+"\n"+line) // a test that fails is no error
		if err != nil {
			t.Fatal(err)
		}
		return res.Stdout + res.Stderr
	}
}

var verdict = regexp.MustCompile(`(?m)^((?:not )?ok) \d+ +[-+] (\S+)`)

// runSuite runs a suite and parses its output.
func runSuite(sh func(string) string, dir, line string) results {
	text := sh("cd " + dir + ` && server="--host=$PGHOST --user=postgres --bindir= --outputdir=out"
		try() { timeout 60 "${@:2}" >$1.out 2>&1 </dev/null && echo "ok 1 - $1" || echo "not ok 1 - $1"; }
		` + line)
	r := results{map[string]string{}, func(test string) string {
		return sh(fmt.Sprintf("cd %s; if [ -d expected ]; then diff expected/%s.out out/results/%[2]s.out | head -60; else tail -n 40 %[2]s.out; fi", dir, test))
	}}
	for _, m := range verdict.FindAllStringSubmatch(text, -1) {
		r.tests[m[2]] = map[string]string{"ok": "pass", "not ok": "fail"}[m[1]]
	}
	if len(r.tests) == 0 {
		r.tests["nothing was run: "+text] = "fail"
	}
	return r
}

// runPgxTests runs the tests of the pgx module.
func runPgxTests(t *testing.T, host string, sh func(string) string) results {
	t.Helper()
	res, err := docker.Run(harness.Deadline(t, harness.HangTimeout), nil, "go", "list", "-m", "-f", "{{.Dir}}", "github.com/jackc/pgx/v5")
	if err != nil {
		t.Fatal(err)
	}
	dir := strings.TrimSpace(res.Stdout)
	setup, err := os.ReadFile(filepath.Join(dir, "testsetup", "postgresql_setup.sql"))
	if err != nil {
		t.Fatal(err)
	}
	t.Log(sh("createdb pgx_test && psql -qd pgx_test <<'END'\n" + string(setup) + "\nEND"))
	dsn := fmt.Sprintf("=host=%s user=postgres password='%s' dbname=pgx_test", host, harness.Password)
	res, err = docker.Run(harness.Deadline(t, 20*time.Minute), []string{
		"PGX_TEST_DATABASE" + dsn, "PGX_TEST_TCP_CONN_STRING" + dsn, "PGX_TEST_PLAIN_PASSWORD_CONN_STRING" + dsn,
		"PGX_TEST_SCRAM_PASSWORD_CONN_STRING" + dsn + " channel_binding=disable", "PGX_TEST_TLS_CONN_STRING" + dsn + " sslmode=require",
		"PGX_TEST_SCRAM_PLUS_CONN_STRING" + dsn + " sslmode=require channel_binding=require",
	}, "go", "test", "-C", dir, "-count=1", "-p=1", "-json", "./...")
	tests, printed := map[string]string{}, map[string]string{}
	for line := range strings.Lines(res.Stdout) {
		var e struct{ Action, Package, Test, Output string }
		if json.Unmarshal([]byte(line), &e) != nil {
			continue
		}
		switch name := e.Package + " " + tempDirNumber.ReplaceAllString(e.Test, "$1"); e.Action {
		case "output":
			printed[name] += e.Output
		case "pass", "fail", "skip":
			tests[name] = e.Action
		}
	}
	if len(tests) == 0 {
		t.Fatal(err)
	}
	return results{tests, func(test string) string { return printed[test] }}
}

// tempDirNumber matches the random part of a t.TempDir, which some of pgx's subtests have in their names.
var tempDirNumber = regexp.MustCompile(`\d+(/00\d/)`)
