// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// launchedRegress is pgRegress with a psql that names the line at which it loses its connection. A script stops before the
// line in its variable end_NAME. The C functions that views and operators use become stable, or they would end every later session.
const launchedRegress = `sed -i 's/LANGUAGE C STRICT;/LANGUAGE C STRICT STABLE;/' {sql,expected}/{create_type,create_view,misc}.*
cat >/tmp/launch <<'END'
end=end_${PGAPPNAME#*/}; end=${end//./_}
if [ -n "${!end}" ]; then head -n $((${!end} - 1)); echo '\r'; else cat; fi | "$@" -f - 2>&1 |
	LC_ALL=C sed -E '/connection to server was lost/!s/psql:<stdin>:[0-9]+: (error: |warning: )?//'
END
` + pgRegress + " --launcher='bash /tmp/launch'"

// lostConnection matches the end of a script's output: the gateway's error, and the line of the script.
var lostConnection = regexp.MustCompile(`(?s)FATAL:  ([^\n]*).*psql:<stdin>:(\d+): error: connection to server was lost\n$`)

// unjudged are the scripts whose output this test itself changes.
var unjudged = map[string]string{
	"stats":               "each server has its own statistics",
	"tablespace":          "it expects allow_in_place_tablespaces=off",
	"event_trigger_login": "it counts logins",
}

// serverState matches statements about what Postgres does not replicate. That includes the empty pages at the end of a
// table, which count in the planner's estimates.
var serverState = regexp.MustCompile(`(?i)unlogged|pg_stat_|log_cnt|generic_plans|check_estimated_rows`)

// TestRegressAcrossSwitchovers runs Postgres' regression tests while the primary changes again and again. Each script must
// print what it should, up to a documented ending. Later scripts miss the rest of its work, so they may instead print what
// they do on a single server where the same scripts end at the same lines.
func TestRegressAcrossSwitchovers(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Alone)
	args := []string{"postgres", "-c", "allow_in_place_tablespaces=on"} // or no standby starts with the scripts' tablespace
	b := startTestbed(t, "pg1,pg2,pg3", args...)
	met := map[string]int{} // switchovers, by script
	_, stop := b.repeat(func(ctx context.Context) error { return b.switchOverScripts(ctx, met) })
	defer stop()
	through := b.runSuite("gateway", "regress", launchedRegress)
	stop()

	differing, ends := map[string]scriptOutput{}, ""
	passed, moves := 0, 0
	for _, name := range slices.Sorted(maps.Keys(through.tests)) {
		if through.tests[name] == "pass" {
			passed, moves = passed+1, moves+met[name]
			continue
		}
		out := scriptOutput{text: b.scriptResult(name)}
		if m := lostConnection.FindStringSubmatch(out.text); m != nil {
			if t.Logf("%s ends at line %s: %s", name, m[2], m[1]); !documentedEnding.MatchString(m[1]) {
				t.Errorf("%s: that ending is not documented", name)
			}
			out = scriptOutput{text: strings.TrimSuffix(out.text, m[0]), ended: true}
			ends += fmt.Sprintf("export end_%s=%s\n", strings.ReplaceAll(name, ".", "_"), m[2])
		}
		if diff := out.difference(b.sh("cat regress/expected/" + name + ".out")); diff != "" && unjudged[name] == "" {
			if t.Logf("%s, after %d switchovers: %s", name, met[name], diff); met[name] == 0 || !serverState.MatchString(diff) {
				differing[name] = out
			}
		}
	}
	if t.Logf("%d of %d scripts pass, and their sessions have moved %d times", passed, len(through.tests), moves); passed < 100 || moves < 20 {
		t.Error("that is too little to show anything")
	}
	single := sync.OnceValue(func() *testbed {
		s := startTestbed(t, "pg1", args...)
		s.runSuite("pg1", "regress", ends+launchedRegress)
		return s
	})
	for name, out := range differing {
		if diff := out.difference(single().scriptResult(name)); diff != "" {
			t.Errorf("%s differs from the single server too: %s", name, diff)
		}
	}
}

func (b *testbed) scriptResult(name string) string {
	return b.sh("cat regress/out/results/" + name + ".out")
}

type scriptOutput struct {
	text  string
	ended bool // its last line is that of the statement which has ended it
}

// difference shows where the output first departs from the reference, or returns "".
func (o scriptOutput) difference(reference string) string {
	got, want := strings.Split(o.text, "\n"), strings.Split(reference, "\n")
	same := 0
	for same < min(len(got), len(want)) && got[same] == want[same] {
		same++
	}
	if o.text == reference || o.ended && same >= len(got)-2 {
		return ""
	}
	around := func(lines []string) string { return strings.Join(lines[max(0, same-6):min(len(lines), same+8)], "\n") }
	return fmt.Sprintf("at line %d it prints\n%s\ninstead of\n%s", same+1, around(got), around(want))
}

const (
	scriptSessions = " from pg_stat_activity where application_name like 'pg_regress/%' and backend_type = 'client backend'"
	// A standby's sequences are up to 32 values ahead, which scripts would print. setval logs the exact value.
	logSequences = `select count(setval(oid, pg_sequence_last_value(oid))) from pg_class where relkind = 'S' and relpersistence = 'p'`
)

// switchOverScripts prolongs the drain of a switchover by a transaction, until all scripts wait. It counts them in met.
func (b *testbed) switchOverScripts(ctx context.Context, met map[string]int) error {
	ip, err := b.gateway.IP(ctx)
	if err != nil {
		return err
	}
	var c *pgx.Conn
	if err := docker.Wait(ctx, "the scripts' tables", func(ctx context.Context) (err error) {
		if res, err := b.box.Exec(ctx, "test", "-e", "regress/out/results/boolean.out"); err != nil || res.Code != 0 {
			return errors.New("test_setup has not finished")
		}
		c, err = pgx.Connect(ctx, fmt.Sprintf("host=%s user=postgres password='%s' dbname=regression default_query_exec_mode=simple_protocol", ip, harness.Password))
		return err
	}); err != nil {
		return err
	}
	defer c.Close(ctx)
	if _, err := c.Exec(ctx, "begin"); err != nil {
		return err
	}
	draining, ended := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- b.switchOver(ctx, "2m"); ended() }()
	var waiting []string
	err = docker.Wait(draining, "the drain", func(context.Context) error {
		return harness.ErrorIf(harness.GatewayReady(ctx, b.gateway) == nil, "it has not begun")
	})
	err = errors.Join(err, docker.Wait(draining, "the scripts to wait", func(context.Context) error {
		var busy int
		// CREATE INDEX CONCURRENTLY may wait for this transaction, and then finishes within the drain.
		err := c.QueryRow(ctx, `select count(*) filter (where wait_event is distinct from 'virtualxid'
				and (state <> 'idle' or state_change > clock_timestamp() - interval '300 ms')),
			array_agg(split_part(application_name, '/', 2)), pg_stat_clear_snapshot()`+scriptSessions).Scan(&busy, &waiting, nil)
		return errors.Join(err, harness.ErrorIf(busy > 0, "some work"))
	}))
	for _, name := range waiting {
		met[name]++
	}
	_, logErr := c.Exec(ctx, logSequences)
	_, commitErr := c.Exec(ctx, "commit")
	return errors.Join(err, logErr, commitErr, c.Close(ctx), <-done)
}
