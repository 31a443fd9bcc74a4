// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// A situation is brought about before a request is made, or while it waits.
type situation func(*harness)

var damagedPage = cluster.Scrub{Damage: cluster.Pages{{File: "base/5/9"}}}

// withState changes the replicated state.
func withState(change func(*cluster.State)) situation {
	return func(l *harness) {
		l.st = l.st.Clone()
		change(l.st)
		l.idx++
		l.step(Applied{Index: l.idx, State: l.st})
	}
}

const msgUpdateFirst = "this needs the update of every member"

func withLevel(level int) situation { return withState(func(s *cluster.State) { s.Level = level }) }

func withoutNode(inc cluster.Incarnation) situation {
	return func(l *harness) { l.step(LinkDown{Inc: inc, Boot: bootOf(inc), Out: true}) }
}

func withStatus(inc cluster.Incarnation, s cluster.Status) situation {
	return func(l *harness) { l.receive(inc, cluster.Envelope{Status: &s}) }
}

// withSource makes a the primary that b could clone.
func withSource(scrub cluster.Scrub) situation {
	return withStatus(1, cluster.Status{
		Role: cluster.RoleServing, Epoch: 2, Serving: true, Checkpoint: true, Known: true, Scrub: scrub,
		Position: cluster.Position{Timeline: 2, LSN: 0x3000},
	})
}

func withElection(c cluster.Cause) situation { return func(l *harness) { l.beginElection(c) } }

func withTimeout(l *harness) { l.tickAfter(requestTimeout + time.Second) }

func withoutClones(l *harness) { l.m.opt.Rejoin.NoClone = true }

func withoutSpace(l *harness) { l.m.node.cloneLacksSpace = true }

// withImages gives the primary data of Postgres 17, and all nodes an image of 18. c's image may be another.
func withImages(ofC int) situation {
	return func(l *harness) {
		l.observeSenders(2, 3)
		l.m.pg.Image, l.m.pg.Data = 18, 17
		s := cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true, Image: 18}
		withStatus(2, s)(l)
		s.Image = ofC
		withStatus(3, s)(l)
	}
}

// withAnswer has the node that the primary has asked answer.
func withAnswer(a cluster.Response) situation {
	return func(l *harness) {
		a.ID = 1
		l.receive(l.m.upgrade.attempt.dryRunNode, cluster.Envelope{Response: &a})
	}
}

func withNewDirectory(l *harness) { l.finishTask(TaskInitUpgradeTarget, Result{}) }

// TestRequestAnswers: an operator learns why a command is not carried out. Each is run on the standby b, unless it is
// for the primary a.
func TestRequestAnswers(t *testing.T) {
	type situations = []situation
	var (
		reinit   = cluster.Request{Op: cluster.OpReinit, Target: "b"}
		makeRoom = cluster.Request{Op: cluster.OpMakeRoom}
		restart  = cluster.Request{Op: cluster.OpRestart}
		schedule = cluster.Request{Op: cluster.OpSwitchover, At: 5000}
		upgrade  = cluster.Request{Op: cluster.OpUpgrade}
		cancel   = cluster.Request{Op: cluster.OpUpgrade, Cancel: true}
		restore  = cluster.Request{Op: cluster.OpRestore, RestoreTo: "latest", MayLose: true}
		undo     = cluster.Request{Op: cluster.OpUpgrade, Undo: true, MayLose: true}
		recovery = cluster.Request{Op: cluster.OpRecover}
	)
	naming := func(r cluster.Request, target cluster.NodeName) cluster.Request {
		r.Target = target
		return r
	}
	keptBy := func(keeper cluster.Incarnation) situation {
		return withState(func(s *cluster.State) { s.WayBack = &cluster.UpgradeRollback{Keeper: keeper, System: 7, At: 1000} })
	}
	restarting := func(l *harness) { l.apply(l.st.NextRestartStep(cluster.RestartStep{Begin: true})) }
	endRestart := func(l *harness) { l.apply(l.st.NextRestartStep(cluster.RestartStep{})) }
	paused := withState(func(s *cluster.State) { s.Paused = true })
	superseded := withState(func(s *cluster.State) { s.System, s.Replaced = 8, []cluster.SystemID{7} })
	twoOfFive := func(l *harness) {
		withState(func(s *cluster.State) { s.Configs[0].Voters = []cluster.Incarnation{1, 2, 3, 4, 5} })(l)
		withoutNode(1)(l)
	}
	noLeader := func(l *harness) { l.step(RaftChanged{Term: 2}) }
	repairing := func(l *harness) { l.m.runTask(Task{Kind: TaskClone, Repair: true}) }
	switching := func(l *harness) { l.m.handover.begin(l.m, handoverOrder{kind: handoverRequested, target: 2}) }

	for name, c := range map[string]struct {
		onPrimary     bool
		before, after situations
		request       cluster.Request
		want          string
	}{
		"unknown command": {request: cluster.Request{Op: "sing"}, want: "does not support the command sing"},

		"reinit a stranger":     {request: naming(reinit, "x"), want: "x is not a member"},
		"reinit an absent node": {before: situations{withoutNode(3)}, request: naming(reinit, "c"), want: "c is not reachable"},
		"reinit without clones": {before: situations{withoutClones}, request: reinit, want: "does not allow a clone"},
		"reinit without source": {request: reinit, want: "no primary to clone"},
		"reinit in a repair":    {before: situations{repairing}, request: reinit, want: "already, because its data is damaged"},

		"make room without clones": {before: situations{withoutSpace, withoutClones}, request: makeRoom, want: "does not allow"},
		"make room on the keeper":  {before: situations{withoutSpace, keptBy(2)}, request: makeRoom, want: "the rollback copy"},
		"make room without source": {before: situations{withoutSpace}, request: makeRoom, want: "no primary to clone"},
		"make room, damaged source": {
			before: situations{withoutSpace, withSource(damagedPage)}, request: makeRoom, want: msgPrimaryDamaged,
		},

		"verify a stranger":     {request: cluster.Request{Op: cluster.OpVerify, Target: "x"}, want: "x is not a member"},
		"verify an absent node": {before: situations{withoutNode(3)}, request: cluster.Request{Op: cluster.OpVerify, Target: "c"}, want: "c is not reachable"},
		"verify": {
			before:  situations{func(l *harness) { l.step(ScrubSeen{}) }},
			request: cluster.Request{Op: cluster.OpVerify}, want: "b begins to verify",
		},

		"restart old nodes":       {before: situations{withLevel(cluster.LevelConfig - 1)}, request: restart, want: msgUpdateFirst},
		"cancel no restart":       {request: cluster.Request{Op: cluster.OpRestart, Cancel: true}, want: "no rolling restart"},
		"restart one during all":  {before: situations{restarting}, request: naming(restart, "c"), want: "another restart"},
		"restart an absent node":  {before: situations{withoutNode(3)}, request: naming(restart, "c"), want: "c is not reachable"},
		"restart without primary": {before: situations{withStatus(1, cluster.Status{Epoch: 2})}, request: restart, want: msgNoPrimary},
		"restart not confirmed":   {request: restart, after: situations{withTimeout}, want: msgUnconfirmed},
		"restart superseded": {
			before: situations{restarting}, request: restart, after: situations{endRestart, restarting}, want: "another one has begun",
		},

		"schedule for old nodes":   {before: situations{withLevel(cluster.LevelConfig - 1)}, request: schedule, want: msgUpdateFirst},
		"cancel no schedule":       {request: cluster.Request{Op: cluster.OpSwitchover, Cancel: true}, want: "no switchover is scheduled"},
		"schedule for a stranger":  {request: naming(schedule, "x"), want: "x is not a member"},
		"schedule for the primary": {request: naming(schedule, "a"), want: "a is the primary already"},
		"schedule in an election":  {before: situations{withElection(cluster.CauseTimeout)}, request: schedule, want: msgNoPrimary},
		"schedule not confirmed":   {request: schedule, after: situations{withTimeout}, want: msgUnconfirmed},
		"schedule overtaken": {
			request: schedule, want: "changed meanwhile",
			after: situations{withState(func(s *cluster.State) { s.Scheduled = &cluster.ScheduledSwitchover{ID: 9} })},
		},

		"switch to a stranger": {onPrimary: true, request: cluster.Request{Op: cluster.OpSwitchover, Target: "x"}, want: "x is not a member"},
		"switch from a new primary": {
			before:  situations{paused, withStatus(1, cluster.Status{Epoch: 2})},
			request: cluster.Request{Op: cluster.OpSwitchover}, want: "a was elected a moment ago",
		},
		"switch without a majority": {
			before:  situations{paused, withoutNode(1), noLeader},
			request: cluster.Request{Op: cluster.OpSwitchover}, want: "no majority",
		},

		"recover without eligibility": {
			before:  situations{withoutNode(1), withoutNode(3), func(l *harness) { l.m.opt.Priority = 0 }},
			request: recovery, want: "b cannot be the primary: priority 0",
		},
		"recover behind the primary": {
			before: situations{
				withStatus(1, cluster.Status{Epoch: 2, Position: cluster.Position{Timeline: 2, LSN: 0x9000}}),
				withoutNode(1), withoutNode(3),
			},
			request: recovery, want: "of WAL less than the last primary had",
		},

		"recover beside superseded data": {
			before:  situations{twoOfFive, withStatus(3, cluster.Status{Holds: cluster.HoldsSuperseded})},
			request: recovery, want: "b would continue alone",
		},
		"recover beside reset WAL": {
			before:  situations{twoOfFive, withStatus(3, cluster.Status{Holds: cluster.HoldsDiscontinued})},
			request: recovery, want: "b would continue alone",
		},
		"recover superseded data": {
			before: situations{withoutNode(1), withoutNode(3), superseded}, request: recovery,
			after: situations{func(l *harness) {
				end := cluster.Position{Timeline: 2, LSN: 0x3000}
				l.finishTask(TaskStop, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, Known: true, Position: end})
			}},
			want: "the data that it had before the last upgrade",
		},

		"restore on old nodes":    {before: situations{withLevel(cluster.LevelRestore - 1)}, request: restore, want: msgUpdateFirst},
		"cancel in the election":  {before: situations{withElection(cluster.CauseUpgrade)}, request: cancel, want: tooLateToCancel},
		"upgrade without primary": {before: situations{withoutNode(1)}, request: upgrade, want: msgNoPrimary},
		"undo no upgrade":         {request: undo, want: "no node keeps data from before an upgrade"},
		"undo without a majority": {before: situations{keptBy(3), noLeader}, request: undo, want: "no majority"},
		"undo without its keeper": {onPrimary: true, before: situations{keptBy(3), withoutNode(3)}, request: undo, want: "c, which has the old data"},
		"undo, only asked": {
			onPrimary: true, before: situations{keptBy(3)}, request: cluster.Request{Op: cluster.OpUpgrade, Undo: true},
			want: "since the upgrade at 1970-01-01 00:00:01 UTC",
		},
		"cancel no upgrade":       {onPrimary: true, request: cancel, want: "no upgrade is in progress"},
		"upgrade in a switchover": {onPrimary: true, before: situations{withImages(18), switching}, request: upgrade, want: "a change of primary"},
		"upgrade mixed images":    {onPrimary: true, before: situations{withImages(17)}, request: upgrade, want: "c runs the image of Postgres 17"},
		"upgrade to the same version": {
			onPrimary: true, before: situations{withImages(18), func(l *harness) { l.m.pg.Data = 18 }},
			request: upgrade, want: "the data is from Postgres 18, and so is the image",
		},
		"upgrade damaged data": {
			onPrimary: true, before: situations{withImages(18), withStatus(3, cluster.Status{Scrub: damagedPage})},
			request: upgrade, want: "the data of a node is damaged",
		},
		"cancel when stopping": {
			onPrimary: true, request: cancel, want: tooLateToCancel,
			before: situations{func(l *harness) { l.m.handover.begin(l.m, handoverOrder{kind: handoverForUpgrade, target: 2}) }},
		},
		"no new directory": {
			onPrimary: true, before: situations{withImages(18)}, request: upgrade, want: "disk full",
			after: situations{func(l *harness) {
				l.step(Done{ID: l.latestTask(TaskInitUpgradeTarget).ID, Err: errors.New("disk full")})
			}},
		},
		"the dry run fails": {
			onPrimary: true, before: situations{withImages(18)}, request: upgrade,
			after: situations{withNewDirectory, withAnswer(failed("no postgis"))}, want: "the dry run on c failed: no postgis",
		},
		"the target is lost": {
			onPrimary: true, before: situations{withImages(18)}, request: upgrade, want: "no standby can take over",
			after: situations{
				func(l *harness) { l.m.image.checkedAsPrimary = true },
				withNewDirectory, withAnswer(done("")), withAnswer(done("")), withoutNode(2), withoutNode(3), withNewDirectory,
			},
		},
		"the restore fails": {
			onPrimary: true, before: situations{withImages(18)}, request: restore,
			after: situations{withAnswer(failed("no backup"))}, want: "no backup",
		},
		"restored during a switchover": {
			onPrimary: true, before: situations{withImages(18)}, request: restore,
			after: situations{switching, withAnswer(done(""))}, want: "a change of primary is in progress",
		},
	} {
		t.Run(name, func(t *testing.T) {
			var l *harness
			if c.onPrimary {
				l = newPrimary(t)
			} else {
				l = newStandby(t)
				l.receiveStatuses()
			}
			for _, bringAbout := range c.before {
				bringAbout(l)
			}
			c.request.ID = 1
			l.step(Requested{Request: c.request})
			for _, bringAbout := range c.after {
				bringAbout(l)
			}
			if all := l.answers(); len(all) != 1 || !strings.Contains(all[0].Msg, c.want) {
				t.Errorf("want one answer with %q: %+v", c.want, all)
			}
		})
	}
}

// TestForwardedSwitchoverIsNotForwardedAgain: the node that got the command has taken this one for the raft leader of a
// cluster without a primary.
func TestForwardedSwitchoverIsNotForwardedAgain(t *testing.T) {
	l := newStreamingNode(t, 2, nil)
	l.receive(3, cluster.Envelope{Request: &cluster.Request{ID: 1, Op: cluster.OpSwitchover}})
	answers := l.sent(3, func(e cluster.Envelope) bool { return e.Response != nil })
	if len(answers) != 1 || !strings.Contains(answers[0].Response.Msg, "there is a primary, a,") {
		t.Errorf("%+v", l.out)
	}
}

// TestRepeatedDryRunRequest: the primary asks again when its link returns. That neither cancels the work nor repeats it.
func TestRepeatedDryRunRequest(t *testing.T) {
	l := newStandby(t)
	ask := cluster.Envelope{Request: &cluster.Request{ID: 1, Op: cluster.OpDryRunUpgrade}}
	isAnswer := func(e cluster.Envelope) bool { return e.Response != nil }
	l.receive(1, ask)
	first := l.latestTask(TaskDryRunUpgrade).ID
	if l.receive(1, ask); len(l.sent(1, isAnswer)) > 0 {
		t.Fatalf("answered before the end: %+v", l.out)
	}
	l.finishTask(TaskDryRunUpgrade, Result{Note: "took 3 s"})
	l.receive(1, ask)
	if answers := l.sent(1, isAnswer); len(answers) != 1 || answers[0].Response.Msg != "took 3 s" {
		t.Errorf("the answer is not repeated: %+v", l.out)
	}
	if l.latestTask(TaskDryRunUpgrade).ID != first {
		t.Error("the dry run is repeated")
	}
}

// TestSwitchoverJoinsRepair: an operator who asks for the switchover that a damaged primary has just begun gets its result.
func TestSwitchoverJoinsRepair(t *testing.T) {
	l := newPrimary(t)
	l.m.handover.begin(l.m, handoverOrder{kind: handoverForDamage, target: 2})
	checkpoint := l.m.tasks.foreground.ID
	if got := l.request(cluster.OpSwitchover, ""); got != "" {
		t.Fatalf("answered at once: %q", got)
	}
	l.step(Done{ID: checkpoint, Err: errors.New("disk full")})
	if got := l.lastAnswer().Msg; !strings.Contains(got, "disk full") {
		t.Errorf("the answer is %q", got)
	}
}

// TestRestartWaitsForTarget: a primary does not restart in place only because its last poll shows no standby yet.
func TestRestartWaitsForTarget(t *testing.T) {
	l := newPrimary(t)
	l.giveTurn(1)
	if l.m.handover.active() {
		t.Fatalf("a handover has begun without a target: %+v", l.m.handover)
	}
	l.observeSenders(2, 3)
	if l.m.handover.kind != handoverForRestart {
		t.Errorf("no switchover has begun: %+v", l.m.handover)
	}
}

// TestPrimaryShowsProgress: the status has what the primary's own tasks report, and its advice.
func TestPrimaryShowsProgress(t *testing.T) {
	l := newPrimary(t)
	l.m.opt.RestoreIgnored = "mount a volume"
	l.step(Observed{PG: Facts{Running: true, ReadWrite: true, Cancelled: 1}})
	advice := l.m.Status().Advice
	if len(advice) != 2 || advice[0] != l.m.opt.RestoreIgnored || !strings.HasPrefix(advice[1], "1 time a client cancelled") {
		t.Errorf("the advice is %q", advice)
	}

	l.m.upgrade.attempt = upgradeAttempt{request: &pendingRequest{began: l.now}, next: []cluster.Incarnation{1}}
	l.m.nextDryRun()
	l.step(Progress{ID: l.m.tasks.lastID, Note: "copying"})
	if got := l.m.Status().Upgrading; got != "a does a dry run on a copy of its data; copying" {
		t.Errorf("the dry run shows as %q", got)
	}

	l.m.opt.Mode = cluster.ModeAsync
	l.m.runTask(Task{Kind: TaskSettle, Settings: l.m.settings()})
	l.step(Progress{ID: l.m.tasks.lastID, Note: "waiting for a session"})
	if got := l.m.Status().Problems.With("durability_differs"); len(got) != 1 || !strings.Contains(got[0].String(), "waiting for a session") {
		t.Errorf("the change of mode shows as %+v", got)
	}
}
