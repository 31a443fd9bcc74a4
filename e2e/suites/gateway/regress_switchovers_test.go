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
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// documentedEnding matches the errors that docs/reference/gateway.md allows at a switchover. The last three are for a
// transaction that outlasts the drain.
var documentedEnding = regexp.MustCompile(`cannot be resumed: it used .*|has lost its currval|this transaction is not committed|that no rollback undoes|has not answered: check whether`)

// TestDriversAcrossSwitchovers repeats the suites of the Go drivers while the primary changes ROUNDS times or more. A test
// that passes on the server may fail only with a documented ending.
func TestDriversAcrossSwitchovers(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Alone)
	for _, d := range goDrivers {
		t.Run(d.name, func(t *testing.T) {
			b := startTestbed(t, "pg1,pg2,pg3")
			d.install(b)
			count, stop := b.repeat(func(ctx context.Context) error { return b.switchOver(ctx, "3s") })
			defer stop()
			failures := map[string]string{}
			for rounds := int32(harness.Rounds(t, 10)); count.Load() < rounds && !t.Failed(); {
				maps.Copy(failures, unexplainedFailures(t, d.least, d.run(b, "gateway", "-test.parallel=12 -test.skip='"+d.needOneServer+"'")))
			}
			stop()
			var again []string
			for name := range failures {
				test, _, _ := strings.Cut(strings.Fields(name)[1], "/")
				again = append(again, test)
			}
			primary := strings.TrimSpace(b.sh("psql -h gateway -Atc 'select inet_server_addr()'"))
			direct := d.run(b, primary, "-test.run='^("+strings.Join(again, "|")+")$'")
			for name, printed := range failures {
				if direct.tests[name] == "fail" {
					t.Logf("%s fails on the server too", name)
				} else {
					t.Errorf("%s fails:\n%s", name, harness.FirstLines(printed, 30))
				}
			}
		})
	}
}

// unexplainedFailures returns the output of each test that has failed without a documented ending.
func unexplainedFailures(t *testing.T, least int, r results) map[string]string {
	names, passed, failures := slices.Sorted(maps.Keys(r.tests)), 0, map[string]string{}
	for _, name := range names {
		failedSubtest := func(n string) bool { return strings.HasPrefix(n, name+"/") && r.tests[n] == "fail" }
		switch is, printed := r.tests[name], r.printed(name); {
		case is == "pass":
			passed++
		case is == "skip", slices.ContainsFunc(names, failedSubtest):
		case documentedEnding.MatchString(printed):
			t.Logf("%s: %s", name, documentedEnding.FindString(printed))
		default:
			failures[name] = printed
		}
	}
	if t.Logf("%d of %d tests pass", passed, len(names)); passed < least {
		t.Errorf("want %d at least", least)
	}
	return failures
}

var keptSessions = regexp.MustCompile(`sessions after the change of primary.* kept=(\d+)`)

// repeat switches over whenever the cluster is redundant. stop ends that, and checks that sessions were there to be moved.
func (b *testbed) repeat(switchOver func(context.Context) error) (count *atomic.Int32, stop func()) {
	var stopped atomic.Bool
	var running sync.WaitGroup
	ctx, count := b.deadline(), new(atomic.Int32)
	running.Go(func() {
		for ; !stopped.Load(); count.Add(1) {
			err := docker.Wait(harness.Deadline(b.t, harness.HangTimeout), "redundancy", func(ctx context.Context) error {
				res, err := b.anyNode.Exec(ctx, "pgquorum", "status", "--json")
				return errors.Join(err, harness.ContainsAll(res.Stdout, []string{`"redundant": true`}))
			})
			if began := time.Now(); err == nil {
				err = switchOver(ctx)
				time.Sleep(time.Since(began)) // the suite gets half of the time, however slow the machine is
			}
			if err != nil {
				b.t.Error(err)
				return
			}
		}
	})
	return count, sync.OnceFunc(func() {
		stopped.Store(true)
		running.Wait()
		kept, log := 0, harness.Logs(b.t, b.gateway)
		for _, m := range keptSessions.FindAllStringSubmatch(log, -1) {
			n, _ := strconv.Atoi(m[1])
			kept += n
		}
		if b.t.Logf("%d switchovers have kept %d sessions", count.Load(), kept); kept < int(count.Load()) {
			b.t.Error("too few sessions have moved, so this test shows nothing")
		}
		if strings.Contains(log, "internal gateway error") {
			b.t.Error("the gateway has recovered from a panic")
		}
	})
}

func (b *testbed) switchOver(ctx context.Context, drain string) error {
	res, err := b.anyNode.Exec(ctx, "pgquorum", "switchover", "--drain", drain)
	if err == nil && res.Code != 0 {
		err = fmt.Errorf("the switchover fails: %s%s", res.Stdout, res.Stderr)
	}
	return err
}
