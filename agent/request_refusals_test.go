// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// expectAnswer makes a request, and checks that its only answer has this text.
func (l *harness) expectAnswer(r cluster.Request, part string) {
	l.t.Helper()
	l.all = nil
	l.step(Requested{Request: r})
	if a := l.answers(); len(a) != 1 || !strings.Contains(a[0].Msg, part) {
		l.t.Errorf("%+v: answers %+v, want %q", r, a, part)
	}
}

// TestRequestsForThePrimary: a standby forwards them, and refuses them while there is no primary.
func TestRequestsForThePrimary(t *testing.T) {
	for _, op := range []cluster.Op{cluster.OpBackup, cluster.OpReindex} {
		l := newStandby(t)
		l.m.opt.Archive = true
		answer := l.request(op, "")
		if forwarded := l.sent(1, func(e cluster.Envelope) bool { return e.Request != nil }); answer != "" || len(forwarded) != 1 {
			t.Errorf("%s: answered %q, and forwarded %+v", op, answer, forwarded)
		}
		l.beginElection(cluster.CausePgDown)
		l.expectAnswer(cluster.Request{Op: op}, msgNoPrimary)
	}
}

// TestBackupRefusals: a backup needs its setting, but is tried in spite of trouble. A takeover needs the level for it,
// runs alone, and does not wait for raft for ever.
func TestBackupRefusals(t *testing.T) {
	backup, takeover := cluster.Request{Op: cluster.OpBackup}, cluster.Request{Op: cluster.OpBackup, TakeOver: true}
	l := newPrimary(t)
	l.expectAnswer(backup, "PGQUORUM_BACKUP is not set on a")

	l.m.opt.Archive = true
	l.step(ArchiveSeen{Archive: cluster.Archive{Doubt: true}.WithProblems(cluster.Problems{{Severity: cluster.SeverityError, Summary: "the bucket is full"}})})
	l.expectAnswer(backup, "It may fail, because there is TROUBLE: the bucket is full")

	l.all = nil
	l.step(Requested{Request: takeover})
	if l.proposed(func(c cluster.Command) bool { return c.MoveArchive != nil }) == nil || len(l.answers()) > 0 {
		t.Fatalf("no takeover has begun: answers %+v", l.answers())
	}
	l.expectAnswer(takeover, "another takeover is in progress")
	l.all = nil
	l.now += requestTimeout
	l.step(Tick{})
	if a := l.answers(); len(a) != 1 || a[0].Outcome != cluster.OutcomeUnknown {
		t.Errorf("after the timeout: answers %+v", a)
	}

	old := newStreamingNode(t, 2, func(s *cluster.State) { s.Level = cluster.LevelClaims - 1 })
	old.m.opt.Archive = true
	old.expectAnswer(takeover, msgUpdateFirst)
}

// TestArchiveClaim: only the serving primary proposes a token, for its own epoch, until raft has it (PROTOCOL 19.12).
func TestArchiveClaim(t *testing.T) {
	proposes := func(l *harness, e cluster.Epoch) *cluster.Command {
		l.all = nil
		l.now += proposeInterval
		l.step(ArchiveSeen{Archive: cluster.Archive{Claim: cluster.ClaimArchive{Epoch: e, Claim: cluster.Claim{Token: "t"}}}})
		return l.proposed(func(c cluster.Command) bool { return c.ClaimArchive != nil })
	}
	l := newPrimary(t)
	if proposes(l, 1) != nil || proposes(newStandby(t), 2) != nil {
		t.Error("proposed for an old epoch, or by a standby")
	}
	claim := proposes(l, 2)
	if claim == nil {
		t.Fatal("not proposed")
	}
	l.apply(*claim)
	if proposes(l, 2) != nil {
		t.Error("proposed again")
	}
}

// TestRotateKeysRefusals: only the first step has a seed, a primary has to serve, and raft has to confirm the step.
func TestRotateKeysRefusals(t *testing.T) {
	begin := cluster.Request{Op: cluster.OpRotateKeys, Seed: "new"}
	newStandby(t).expectAnswer(begin, msgNoPrimary)

	l := newStreamingNode(t, 2, nil)
	l.expectAnswer(cluster.Request{Op: cluster.OpRotateKeys}, "a new seed is needed")
	l.all = nil
	l.step(Requested{Request: begin})
	l.now += requestTimeout
	l.step(Tick{})
	l.expectKeysAnswer(false, msgUnconfirmed)

	l.apply(cluster.Command{RotateKeys: &cluster.RotateKeys{Next: "new"}})
	l.expectAnswer(cluster.Request{Op: cluster.OpRotateKeys, Seed: "another", Finish: true}, "a new seed is needed")
}

// TestKeysWithoutPostgres: a witness needs no task for new keys. A node whose Postgres exits forgets its passwords.
func TestKeysWithoutPostgres(t *testing.T) {
	announce := cluster.Command{RotateKeys: &cluster.RotateKeys{Next: "new"}}
	w := newHarness(t, 3, healthyState(), func(o *Options) { o.Witness = true })
	w.apply(announce)
	if w.latestTask(TaskKeys) != nil || w.m.Service().Keys != 1 {
		t.Errorf("the witness runs %+v, and shows step %d", w.latestTask(TaskKeys), w.m.Service().Keys)
	}

	l := newStandby(t)
	l.apply(announce)
	l.finishKeysTask(1)
	before := l.m.Status().Keys
	l.step(Exited{Why: "a test"})
	if after := l.m.Status().Keys; before != 1 || after != 0 {
		t.Errorf("it reports generation %d, and %d after the exit", before, after)
	}
}

// TestAddUnconfirmed: an addition that raft does not confirm is answered as unknown.
func TestAddUnconfirmed(t *testing.T) {
	l := newStreamingNode(t, 2, nil)
	if got := l.request(cluster.OpAdd, "d"); got != "" {
		t.Fatalf("answered %q", got)
	}
	l.now += requestTimeout
	l.step(Tick{})
	if a := l.answers(); len(a) != 1 || !strings.Contains(a[0].Msg, msgUnconfirmed) {
		t.Errorf("answers %+v", a)
	}
}
