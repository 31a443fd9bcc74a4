// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// replacement is a command that replaces the cluster's data: a restore, an upgrade, or the undo of one.
type replacement struct {
	op   cluster.Op
	undo bool
}

func (r replacement) request() cluster.Request {
	return cluster.Request{Op: r.op, Undo: r.undo, MayLose: true, RestoreTo: "latest"}
}

// prepare returns a healthy cluster in which the command can begin.
func (r replacement) prepare(t *testing.T, o Options) *World {
	t.Helper()
	o.Clients = 1
	w := newWorld(t, o)
	w.startAll()
	expectOneSystem(t, w)
	w.mustRun(t, time.Second) // until the primary has heard that too
	w.upgradeWorks = true
	w.mayLose = r.undo || r.op == cluster.OpRestore
	if r.undo && r.op == cluster.OpUpgrade {
		upgraded(t, w)
	} else if r.undo {
		expectAnswer(t, w, w.nodes[0], restoreRequest, "the data is restored")
	}
	expectOneSystem(t, w)
	return w
}

// runSteps begins the command, and returns after n changes of the cluster's phase or of a node's data, or with false if
// there are fewer. Like a hasty script, it asks every node to finish as soon as there is a way back.
func (r replacement) runSteps(t *testing.T, w *World, n int) bool {
	t.Helper()
	step := func() (key [8]uint64) {
		s := w.check.newest
		key[0] = uint64(s.Epoch().Epoch)<<16 | uint64(len(s.D.Set))<<8 | uint64(slices.Index([]cluster.Phase{cluster.PhaseElecting, cluster.PhasePromoting}, s.Phase)+1)
		key[1] = uint64(slices.Index(w.nodes, w.serving()) + 1)
		for i, n := range w.nodes {
			if !n.witness {
				key[2+i] = uint64(n.vol.pg.system) + 2*uint64(n.vol.describeAlternate().System)
			}
		}
		return key
	}
	post := func(n *node, r cluster.Request) {
		r.ID = w.nextUID()
		n.life.post(agent.Requested{Request: r})
	}
	post(w.serving(), r.request())
	for range n {
		before := step()
		changed, err := w.Until(40*time.Second, func() bool { return step() != before }) // a dry run may take 30 s
		if err != nil {
			t.Fatalf("%v\n%s", err, w.Tail())
		}
		if !changed {
			return false
		}
		if !r.undo && w.check.newest.WayBack != nil {
			for _, n := range w.nodes {
				post(n, cluster.Request{Op: r.op, Finish: true})
			}
		}
	}
	return true
}

func (w *World) commitsWithin(t *testing.T, d time.Duration) bool {
	t.Helper()
	at := w.now + time.Second // answers may be on their way
	ok, err := w.Until(d, func() bool { return w.check.lastAck > at && w.serving() != nil })
	if err != nil {
		t.Fatalf("%v\n%s", err, w.Tail())
	}
	return ok
}

var advisedCommand = regexp.MustCompile(`(?:Stop all other nodes, and run on (\w+))?: pgquorum (\w+)( --undo)?$`)

// followAdvice runs the command with which the status ends, unless the cluster serves by itself, and returns its name.
func followAdvice(t *testing.T, w *World) cluster.Op {
	t.Helper()
	if w.commitsWithin(t, 30*time.Second) {
		return ""
	}
	at := w.nodes[slices.IndexFunc(w.nodes, func(n *node) bool { return n.life != nil })]
	advice := at.life.m.View().QuorumAdvice()
	words := advisedCommand.FindStringSubmatch(advice)
	if words == nil {
		t.Fatalf("the status names no command: %q\n%s", advice, w.Tail())
	}
	r := cluster.Request{Op: cluster.Op(words[2]), Undo: words[3] != "", MayLose: true, Old: w.check.newest.ClusterID}
	if r.Op != cluster.OpFailover {
		expectAnswer(t, w, at, cluster.Request{Op: cluster.OpFailover, MayLose: true}, words[0])
	}
	if words[1] != "" {
		for _, n := range w.nodes {
			if string(n.name) == words[1] {
				at = n
			} else {
				n.wipe()
			}
		}
		w.mustRun(t, 5*time.Second)
	}
	if got, want := at.life.m.View().QuorumCommand(), "pgquorum "+words[2]+words[3]; got != want {
		t.Fatalf("the problem's command is %q, not %q\n%s", got, want, w.Tail())
	}
	w.mayLose = true
	if a := runRequest(t, w, at, r); !a.OK || !w.commitsWithin(t, time.Minute) {
		t.Fatalf("%q brings no primary back: %+v\n%s", advice, a, w.Tail())
	}
	return r.Op
}

// TestLostAtEachStep: each node is lost for good at each step of a restore, an upgrade and their undos. The cluster serves
// again, at the latest after the command that its status names, and takes a new node (PROTOCOL 20.9, 20.14).
func TestLostAtEachStep(t *testing.T) {
	three, pair, async := Options{Seed: 1, Data: 3}, Options{Seed: 1, Data: 2, Witnesses: 1, Degrade: cluster.Degrade(5 * time.Second)}, Options{Seed: 1, Data: 3, Mode: cluster.ModeAsync}
	for name, c := range map[string]struct {
		replacement
		Options
		needed cluster.Op // at some step, whatever the seed
	}{
		"restore":                {replacement{cluster.OpRestore, false}, three, cluster.OpRestore},
		"undo restore":           {replacement{cluster.OpRestore, true}, three, cluster.OpRecover},
		"upgrade":                {replacement{cluster.OpUpgrade, false}, three, ""},
		"undo upgrade":           {replacement{cluster.OpUpgrade, true}, three, cluster.OpRecover},
		"restore of a pair":      {replacement{cluster.OpRestore, false}, pair, cluster.OpRestore},
		"undo restore of a pair": {replacement{cluster.OpRestore, true}, pair, cluster.OpRecover},
		"upgrade of a pair":      {replacement{cluster.OpUpgrade, false}, pair, ""},
		"async restore":          {replacement{cluster.OpRestore, false}, async, cluster.OpRestore},
	} {
		t.Run(name, func(t *testing.T) {
			advised := map[cluster.Op]int{}
			for i, more := 0, true; more; i++ {
				step, victim := i/3, i%3
				more = false
				t.Run(fmt.Sprintf("step %d node %d", step, victim), func(t *testing.T) {
					w := c.prepare(t, c.Options)
					before := w.check.newest.System
					if more = c.runSteps(t, w, step); !more && w.check.newest.System == before {
						t.Fatal("the command fails even without a fault")
					}
					w.nodes[victim].kill()
					advised[followAdvice(t, w)]++
					w.nodes[victim].wipe()
					w.startAll()
					healthy(t, w, 3*time.Minute)
				})
			}
			if t.Log(advised); advised[c.needed] == 0 {
				t.Errorf("no loss has needed %q", c.needed)
			}
		})
	}
}

// TestUndoWithoutOldData: the rollback copy is deleted long before an undo, just before it, or after its election.
func TestUndoWithoutOldData(t *testing.T) {
	for _, op := range []cluster.Op{cluster.OpRestore, cluster.OpUpgrade} {
		for _, when := range []string{"long before", "just before", "after"} {
			t.Run(string(op)+" "+when, func(t *testing.T) {
				undo := replacement{op, true}
				w := undo.prepare(t, Options{Seed: 2, Data: 3})
				before := w.check.newest
				keeper := w.volume(before.WayBack.Keeper)
				kept := keeper.alternate
				if when == "after" {
					undo.runSteps(t, w, 0)
					if ok, err := w.Until(time.Minute, func() bool { return w.check.newest.WayBack == nil }); !ok || keeper.alternate == nil {
						t.Fatalf("the moment was missed: %v", err)
					}
					keeper.alternate = nil
					if followAdvice(t, w) != cluster.OpRecover || w.check.newest.System != before.System {
						t.Errorf("the new data was not recovered\n%s", w.Tail())
					}
					return
				}
				keeper.alternate, w.mayLose = nil, false
				// The pause between two checks of the copy grows with the time that the last one took.
				awaitReport := func(lost bool) {
					reports := func(n *node) bool { return len(n.life.m.Status().Problems.With(cluster.ProblemRollbackLost)) > 0 }
					if ok, err := w.Until(5*time.Minute, func() bool { return slices.ContainsFunc(w.nodes, reports) == lost }); !ok {
						t.Fatalf("the keeper has not noticed: %v\n%s", err, w.Tail())
					}
					w.mustRun(t, time.Second) // the others hear of it
				}
				if when == "long before" {
					awaitReport(true)
				}
				a := runRequest(t, w, w.nodes[0], undo.request())
				elected := w.check.newest.Epoch().Epoch != before.Epoch().Epoch
				if a.OK || !strings.Contains(a.Msg, "cannot be used") || elected != (when == "just before") || !w.commitsWithin(t, 5*time.Second) {
					t.Fatalf("the answer is %+v\n%s", a, w.Tail())
				}
				keeper.alternate, w.mayLose = kept, true
				awaitReport(false)
				expectAnswer(t, w, w.nodes[0], undo.request(), "the old data is back")
			})
		}
	}
}

// TestFinishWaits: the only standby is down after a restore. --finish succeeds when it is back, or when the operator insists.
func TestFinishWaits(t *testing.T) {
	for _, insists := range []bool{false, true} {
		w := replacement{op: cluster.OpRestore}.prepare(t, Options{Seed: 1, Data: 2, Witnesses: 1})
		keeper, witness := w.serving(), w.nodes[2]
		expectAnswer(t, w, witness, restoreRequest, "the data is restored")
		keeper.kill()
		witness.life.post(agent.Requested{Request: cluster.Request{ID: w.nextUID(), Op: cluster.OpRestore, Finish: true}})
		if w.mustRun(t, time.Minute); w.check.newest.WayBack == nil {
			t.Fatal("the way back is given up with one copy")
		}
		if insists {
			expectAnswer(t, w, witness, cluster.Request{Op: cluster.OpRestore, Finish: true, MayLose: true}, "is deleted")
		}
		keeper.start()
		if ok, err := w.Until(time.Minute, func() bool { return w.check.newest.WayBack == nil }); !ok {
			t.Fatalf("the restore is not finished: %v\n%s", err, w.Tail())
		}
	}
}
