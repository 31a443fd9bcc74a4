// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
)

// goDriver is the test suite of a driver for Go.
type goDriver struct {
	name, module string
	packages     []string // those that need a server
	least        int      // see suites
	setup, env   string   // shell commands, in the module's directory
	// needOneServer matches the tests that any change of primary can fail: they have short deadlines, or use a process ID.
	needOneServer string
}

var goDrivers = []goDriver{
	{
		name: "pgx", module: "github.com/jackc/pgx/v5", least: 1000,
		packages: []string{".", "pgconn", "pgtype", "pgtype/zeronull", "pgxpool", "stdlib", "tracelog"},
		setup:    "createdb pgx_test && psql -qd pgx_test -f testsetup/postgresql_setup.sql",
		env: `dsn="host=$PGHOST user=postgres password='$PGPASSWORD' dbname=pgx_test"; unset PGHOST PGUSER PGPASSWORD PGDATABASE
			export PGX_TEST_{DATABASE,TCP_CONN_STRING,PLAIN_PASSWORD_CONN_STRING}="$dsn" PGX_TEST_TLS_CONN_STRING="$dsn sslmode=require"
			export PGX_TEST_SCRAM_PASSWORD_CONN_STRING="$dsn channel_binding=disable" PGX_TEST_SCRAM_PLUS_CONN_STRING="$dsn sslmode=require channel_binding=require"`,
		needOneServer: "Cancel|Timeout|Deadline|Ping|Fatal|Terminated|CheckIdle|CheckConn|ListenNotify|ConnRelease|ConnConcurrency|Eagerly|" +
			"PoolAcquireChecks|PoolBackground|PoolBeforeClose|WithoutWaiting",
	},
	{
		name: "pq", module: "github.com/lib/pq@v1.12.3", least: 300, packages: []string{".", "hstore"},
		setup:         `createdb pqgo && psql -qc "create user pqgo superuser password '$PGPASSWORD'"`,
		env:           "unset PGUSER PGDATABASE",
		needOneServer: "Cancel|Context|Listener|Ping|Reconnect|ConnectionError|Issue617",
	},
}

// install copies the module and its compiled tests to the suite's container, and creates their database.
func (d goDriver) install(b *testbed) {
	var module struct{ Dir string }
	b.must(json.Unmarshal([]byte(b.onHost("go", "mod", "download", "-json", d.module)), &module))
	b.onHost("docker", "cp", module.Dir, b.box.ID+":/driver")
	program := filepath.Join(b.t.TempDir(), "suite.test")
	for _, p := range d.packages {
		b.onHost("go", "test", "-C", module.Dir, "-c", "-vet=off", "-ldflags=-s", "-o", program, "./"+p)
		b.onHost("docker", "cp", program, b.box.ID+":/driver/"+p)
	}
	b.t.Log(b.sh("export PGHOST=gateway; cd /driver && " + d.setup))
}

var (
	goTestEvent = regexp.MustCompile(`^\s*(?:=== \w+|--- (PASS|FAIL|SKIP):) +(\S+)`)
	// tempDirNumber matches the random part of a t.TempDir, which some of pgx's subtests have in their names.
	tempDirNumber = regexp.MustCompile(`\d+(/00\d/)`)
)

func (d goDriver) run(b *testbed, host, flags string) results {
	tests, printed := map[string]string{}, map[string]string{}
	for _, p := range d.packages {
		name := p
		for line := range strings.Lines(b.sh(fmt.Sprintf("export PGHOST=%s\n%s\ncd /driver/%s && ./suite.test -test.v -test.timeout=10m -test.run=^Test %s", host, d.env, p, flags))) {
			if m := goTestEvent.FindStringSubmatch(line); m == nil {
				printed[name] += line
			} else if name = p + " " + tempDirNumber.ReplaceAllString(m[2], "$1"); m[1] != "" {
				tests[name] = strings.ToLower(m[1])
			}
			if strings.HasPrefix(line, "panic: ") { // the remaining tests have not run
				name = p + " " + strings.TrimSpace(line)
				tests[name] = "fail"
			}
		}
	}
	return results{tests, func(test string) string { return printed[test] }}
}
