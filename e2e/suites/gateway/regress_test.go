// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// pgRegress runs Postgres' regression tests. The test "subscription" prints synchronous_commit, which the primary may raise at
// any moment (PROTOCOL 3.7.c).
const pgRegress = `sed 's/ subscription\b//' parallel_schedule >/tmp/schedule
	./pg_regress --dlpath=. --schedule=/tmp/schedule --max-concurrent-tests=20 $server`

// suites are third-party test suites: shell commands that run them in a directory of the e2e/regress image. Each prints
// "ok" or "not ok" per test, like pg_regress. If fewer than least pass, the setup is broken.
var suites = []struct {
	name, dir string
	least     int
	line      string
}{
	{"postgres", "regress", 200, pgRegress},
	{"isolation", "isolation", 110, "./pg_isolation_regress --schedule=isolation_schedule $server"},
	{"libpq", "modules/libpq_pipeline", 26, `for t in $(./libpq_pipeline tests); do for v in 3.0 latest; do
		try $t-$v ./libpq_pipeline -r 700 $t "max_protocol_version=$v"; done; done`},
	{"node", "node", 60, "node script/create-test-tables.js; for f in $(find test/integration -name '*-tests.js' | sort); do try $f node $f; done"},
}

// results are the outcomes of a suite's tests.
type results struct {
	tests   map[string]string        // "pass", "fail" or "skip"
	printed func(test string) string // by one that failed
}

// TestRegress runs the test suites of Postgres and three drivers directly, then through a gateway's session-keeping port.
// The same tests must pass.
func TestRegress(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Alone) // pgx's tests of cancellation have deadlines
	for _, s := range suites {
		t.Run(s.name, func(t *testing.T) {
			compareRuns(t, s.least, func(host string) results { return startTestbed(t, "pg1").runSuite(host, s.dir, s.line) })
		})
	}
	for _, d := range goDrivers {
		t.Run(d.name, func(t *testing.T) {
			compareRuns(t, d.least, func(host string) results {
				b := startTestbed(t, "pg1")
				d.install(b)
				return d.run(b, host, "")
			})
		})
	}
}

func compareRuns(t *testing.T, least int, run func(host string) results) {
	direct, through := run("pg1"), run("gateway")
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
	if t.Logf("%d tests pass both ways, and these fail both ways:%s", passed, failed); passed < least {
		t.Errorf("%d tests pass, want %d at least", passed, least)
	}
}

// testbed is a cluster, its gateway and a container for one suite. Their network leads nowhere else, since suites dial made-up
// hosts. The nodes share a volume with the suite, because Postgres' tests make the server read and write files.
type testbed struct {
	t                     *testing.T
	box, gateway, anyNode docker.Container
}

func startTestbed(t *testing.T, peers string, args ...string) *testbed {
	t.Helper()
	b, net, files := &testbed{t: t}, harness.NewNetwork(t, "--internal"), harness.NewVolume(t)
	b.box = harness.StartContainer(t, docker.Options{ // Docker fills the volume for the first container that uses it
		Image: b.onHost("docker", "build", "-q", "-t", "pgquorum-regress", "--build-arg", "BASE="+harness.OfficialImage(t, "18"), "e2e/regress"),
		Env:   []string{"PGUSER=postgres", "PGPASSWORD=" + harness.Password, "PGDATABASE=postgres"},
		Flags: []string{"--init", "--network", net, "-v", files + ":/tests"},
	})
	for name := range strings.SplitSeq(peers, ",") { // with the long lease, a suite's load causes no failover
		b.anyNode = harness.StartContainer(t, docker.Options{Args: args, Flags: harness.MemberFlags(name, peers, "--network", net, "--network-alias", name, "-v", files+":/tests",
			"-e", "POSTGRES_PASSWORD="+harness.Password, "-e", "PGQUORUM_GATEWAY_KEY="+harness.AnotherSecret, "-e", "PGQUORUM_LEASE=10s")})
	}
	b.gateway = harness.StartGatewayIn(t, net, peers, harness.AnotherSecret, "PGQUORUM_GATEWAY_WAIT=1m")
	return b
}

func (b *testbed) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *testbed) deadline() context.Context { return harness.Deadline(b.t, 20*time.Minute) }

func (b *testbed) onHost(name string, args ...string) string {
	b.t.Helper()
	res, err := docker.Run(b.deadline(), []string{"CGO_ENABLED=0"}, name, args...)
	b.must(err)
	return strings.TrimSpace(res.Stdout)
}

// sh runs a command in the suite's container and returns its output. A test that fails is no error.
func (b *testbed) sh(line string) string {
	b.t.Helper()
	res, err := b.box.Exec(b.deadline(), "bash", "-c", "exec 2>&1\n"+line)
	b.must(err)
	return res.Stdout
}

var verdict = regexp.MustCompile(`(?m)^((?:not )?ok) \d+ +[-+] (\S+)`)

// runSuite runs a suite and parses its output.
func (b *testbed) runSuite(host, dir, line string) results {
	text := b.sh("export PGHOST=" + host + "; cd " + dir + ` && server="--host=$PGHOST --user=postgres --bindir= --outputdir=out"
		try() { timeout 60 "${@:2}" >$1.out 2>&1 </dev/null && echo "ok 1 - $1" || echo "not ok 1 - $1"; }
		` + line)
	r := results{map[string]string{}, func(test string) string {
		return b.sh(fmt.Sprintf("cd %s; if [ -d expected ]; then diff expected/%s.out out/results/%[2]s.out | head -60; else tail -n 40 %[2]s.out; fi", dir, test))
	}}
	for _, m := range verdict.FindAllStringSubmatch(text, -1) {
		r.tests[m[2]] = map[string]string{"ok": "pass", "not ok": "fail"}[m[1]]
	}
	if len(r.tests) == 0 {
		r.tests["nothing was run: "+text] = "fail"
	}
	return r
}
