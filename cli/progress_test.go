// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bytes"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

// TestProgress runs commands against a node that goes through a series of statuses. It answers the request when the
// last one was printed, except that of reinit.
func TestProgress(t *testing.T) {
	type change = func(*status.Doc)
	turns := func(names ...string) *status.Restart { return &status.Restart{Running: true, Turns: names} }
	for _, x := range []struct {
		op             cluster.Op
		args           string
		statuses       []change
		stderr, stdout string
	}{
		{"switchover", "", []change{
			func(d *status.Doc) { d.Switchover = "writing a checkpoint" },
			func(d *status.Doc) { d.Switchover = "writing a checkpoint" },
			func(d *status.Doc) { d.Phase = "electing" },
			func(d *status.Doc) {
				d.Phase, d.Members = "promoting", members(status.Member{Name: "pg2", Role: status.RolePrimary})
			},
		}, "pg1: writing a checkpoint\nelecting the next primary\npg2: being promoted\n", "answer\n"},
		{"restart", "", []change{
			func(d *status.Doc) { d.Restart = &status.Restart{Turns: []string{"earlier"}} },
			func(d *status.Doc) { d.Restart, d.Members[1].State = turns("pg2"), status.StateStarting },
			func(d *status.Doc) {
				d.Restart, d.Rule, d.Decision = turns("pg2"), "M420", "the rolling restart waits: no primary is serving"
			},
			func(d *status.Doc) { d.Restart, d.Switchover = turns("pg2", "pg3", "pg1"), "stopping Postgres" },
		}, "pg2: its turn to restart Postgres\npg2: starting\nthe rolling restart waits: no primary is serving\npg3: its turn to restart Postgres\n" +
			"pg1: its turn to restart Postgres\npg1: stopping Postgres\n", "answer\n"},
		{"upgrade", "", []change{
			func(d *status.Doc) { d.Progress, d.Members[1].TaskNote = "a dry run", "281 of 321 MB" },
		}, "If an upgrade can begin, a dry run on a copy comes first. `pgquorum status` shows the progress.\na dry run; pg2: 281 of 321 MB\n", "answer\n"},
		{"reinit", "pg3", []change{
			func(*status.Doc) {}, // before the request
			func(*status.Doc) {}, // with its old data
			func(d *status.Doc) {
				d.Members[2].State, d.Members[2].TaskNote = status.StateCloning, "281 of 321 MB, 45 MB/s, 1 s left"
			},
		}, "answer\npg3: about to stop\npg3: cloning: 281 of 321 MB, 45 MB/s, 1 s left\n", "pg3 was cloned again, and streams\n"},
	} {
		t.Run(string(x.op), func(t *testing.T) {
			t.Parallel()
			var mu sync.Mutex
			polls, printed := 0, make(chan struct{})
			env := node(t, func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == status.PathRequest {
					if x.op != cluster.OpReinit {
						<-printed
					}
					answer(http.StatusOK, status.Outcome{OK: true, Message: "answer"})(w, r)
					return
				}
				mu.Lock()
				defer mu.Unlock()
				d := docs()["healthy"]
				d.Members[2].DataCopy = 1
				if polls < len(x.statuses) {
					x.statuses[polls](&d)
				} else if polls == len(x.statuses) {
					close(printed)
				}
				if polls >= len(x.statuses) { // the clone has finished
					d.Members[2].DataCopy = 2
				}
				polls++
				answer(http.StatusOK, d)(w, r)
			})
			c, stdout := call(env, strings.Fields(x.args+" --timeout 30s")...)
			var stderr bytes.Buffer
			c.Stderr = &stderr
			if code := Command(x.op)(t.Context(), c); code != exitOK || stderr.String() != x.stderr || stdout.String() != x.stdout {
				t.Errorf("code %d, stdout %q, stderr:\n%s", code, stdout, &stderr)
			}
		})
	}
}

// TestAmountsDoNotFlood: a terminal has one line for the amounts of a step, and a log gets one now and then.
func TestAmountsDoNotFlood(t *testing.T) {
	const up = "\x1b[A\r\x1b[K"
	const throttled = "pg1: 1 MB\npg1: 4 MB\npg2: 4 MB\n"
	for columns, want := range map[int]string{0: throttled, 5: throttled, 80: "pg1: 1 MB\n" + up + "pg1: 2 MB\n" + up + "pg1: 4 MB\npg2: 4 MB\n"} {
		var b bytes.Buffer
		p := progressPrinter{w: &b, columns: columns}
		for i, text := range []string{"pg1: 1 MB", "pg1: 2 MB", "pg1: 4 MB", "pg2: 4 MB"} {
			p.show(text, time.Unix(1e9, 0).Add(time.Duration(i)*amountsEvery/2))
		}
		if b.String() != want {
			t.Errorf("%d columns: %q", columns, &b)
		}
	}
}

// TestCloneWait: reinit fails if nothing moves for reinitGrace, and waits for a clone of any length.
func TestCloneWait(t *testing.T) {
	trouble := cluster.Problem{Summary: "no space"}
	for want, m := range map[string]status.Member{
		"":                                  {State: status.StateCloning},
		"no space":                          {State: status.StateDown},
		"it is not reachable":               {State: status.StateUnreachable},
		"it streams, but no clone was seen": {State: status.StateStreaming},
	} {
		var w cloneWait
		begun := time.Unix(1e9, 0)
		if _, streams, err := w.observe(m, trouble, begun); streams || err != nil {
			t.Errorf("%s: it ends at once: %v", m.State, err)
		}
		if _, streams, err := w.observe(m, trouble, begun.Add(reinitGrace)); streams || (err == nil) != (want == "") || err != nil && err.Error() != want {
			t.Errorf("%s: %v, want %q", m.State, err, want)
		}
	}
}

func TestReinitDoesNotAdviseItself(t *testing.T) {
	m, trouble := status.Member{State: status.StateDown}, cluster.Problem{Summary: "no space"}
	if text, _, _ := new(cloneWait).observe(m, trouble, time.Now()); text != trouble.Summary {
		t.Errorf("an obstacle shows as %q", text)
	}
	trouble.Summary, m.Scrub = "run pgquorum reinit", &status.Scrub{Damage: []string{"block 0"}}
	if text, _, _ := new(cloneWait).observe(m, trouble, time.Now()); text != m.State {
		t.Errorf("damage shows as %q", text)
	}
}

func TestReinitIgnoresUnrelatedProblems(t *testing.T) {
	for code, want := range map[cluster.ProblemCode]string{cluster.ProblemClock: "", "backup_inaccessible": "", "task_failed": "why"} {
		d := status.Doc{Members: []status.Member{{Name: "pg2"}}}
		d.SetProblems(cluster.Problems{{Code: code, Severity: cluster.SeverityError, Node: "pg2", Summary: "why"}})
		if got := cloneTrouble(d, "pg2").Summary; got != want {
			t.Errorf("%s: the obstacle is %q", code, got)
		}
	}
}

// TestReinitNeedsEvidence: a node also stops and streams again if an election or its restart has cancelled the clone.
func TestReinitNeedsEvidence(t *testing.T) {
	for name, c := range map[string]struct {
		before, starting, streaming int
		cloned                      bool
	}{
		"cloned":                 {1, 2, 2, true},
		"cancelled":              {1, 1, 1, false},
		"restarted":              {2, 1, 1, false},
		"cloned, then restarted": {1, 2, 1, true},
		"restarted, then cloned": {2, 1, 2, true},
		"cloned earlier":         {0, 2, 2, false},
	} {
		w, now := cloneWait{dataCopy: c.before}, time.Unix(1e9, 0)
		last := status.Member{State: status.StateStreaming, DataCopy: c.streaming}
		_, _, _ = w.observe(status.Member{State: status.StateStarting, DataCopy: c.starting}, cluster.Problem{}, now)
		_, done, _ := w.observe(last, cluster.Problem{}, now)
		if _, _, err := w.observe(last, cluster.Problem{}, now.Add(reinitGrace)); done != c.cloned || (err == nil) != c.cloned {
			t.Errorf("%s: done: %t, %v", name, done, err)
		}
	}
}
