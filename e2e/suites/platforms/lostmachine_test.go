// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/application"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestLostMachine cuts the power of each of three machines, and then its network, under an application that retries nothing. The
// instance on that machine is the leader, and has locked the busy row. At the end a survivor replaces the first machine.
func TestLostMachine(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	playLosses(t, "spread", "second-standby", first, second, third)
}

// TestLostMachineWitness does the same on two machines and a witness.
func TestLostMachineWitness(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	playLosses(t, "spread-witness", "witness", first, second)
}

// loss is a project while it loses one machine.
type loss struct {
	*judgedProject
	before    stack.Status
	victim    string
	survivors []string // the first has data
	results   *lossTable
}

// suspicion is how long after the loss of one primary a gateway blames that of the next on the statements (PROTOCOL 16.17.a).
const suspicion = 30 * time.Second

func (l loss) hasPrimary() bool { return l.victim == l.machineOf[l.before.Primary] }

// byRole returns the primary's machine, a standby's, and the remaining one.
func (p *judgedProject) byRole(status stack.Status) []string {
	primary := p.machineOf[status.Primary]
	return append([]string{primary}, slices.DeleteFunc([]string{first, second, third}, func(machine string) bool { return machine == primary })...)
}

func playLosses(t *testing.T, spreadBlock, thirdRole string, dataMachines ...string) {
	p := startJudgedProject(t)
	p.proveJudge()
	p.spread(spreadBlock, dataMachines...)
	results := &lossTable{}
	defer func() { t.Logf("the longest pauses on the other machines, in seconds\n%s", results) }()

	var lastFailover time.Time
	run := func(name string, choose func(byRole []string) string, play func(loss)) {
		t.Run(name, func(t *testing.T) {
			l := loss{judgedProject: p.within(t), results: results}
			began := time.Now()
			defer func() {
				if t.Failed() {
					l.showLogs(began)
				}
			}()
			l.before = l.redundantStatus(second)
			l.victim = choose(l.byRole(l.before))
			l.survivors = slices.DeleteFunc([]string{first, second, third}, func(machine string) bool { return machine == l.victim })
			if l.hasPrimary() {
				<-time.After(time.Until(lastFailover.Add(suspicion)))
				defer func() { lastFailover = time.Now() }()
			}
			play(l)
		})
	}
	for range harness.Rounds(t, 1) {
		roles := []string{"primary", "standby", thirdRole}
		for i, role := range roles {
			run("power-"+role, func(byRole []string) string { return byRole[i] }, loss.cutPower)
		}
		for i, role := range roles {
			run("network-"+role, func(byRole []string) string { return byRole[i] }, loss.cutNetwork)
		}
		run("container-primary", func(byRole []string) string { return byRole[0] }, loss.killContainer)
	}
	run("replace-first", func([]string) string { return first }, loss.replace)
}

// lockOnVictim gives the victim's instance, if it has one, both locks, and begins a new round. It returns what frees the row.
func (l loss) lockOnVictim() (release func()) {
	instance, hasData := l.instances[l.victim]
	if !hasData {
		return func() {}
	}
	ctx, cancel := context.WithTimeout(l.ctx, harness.HangTimeout)
	defer cancel()
	l.must(l.app.MakeLeader(ctx, instance))
	if verdict := l.verdict(); len(verdict.Faults) > 0 {
		l.t.Errorf("before the loss:\n%s", verdict)
	}
	session, err := instance.HoldBusyRow(ctx)
	l.must(err)
	return func() { session.Close(l.ctx) }
}

// switchOff leaves the machine off until the others have worked without it.
func (l loss) switchOff() (silentSince time.Time) {
	release := l.lockOnVictim()
	defer release()
	l.must(l.lab.PowerCut(l.ctx, l.victim))
	silentSince = time.Now()
	if instance, hasData := l.instances[l.victim]; hasData {
		instance.Stop()
	}
	l.awaitWork()
	return silentSince
}

// cutPower types nothing on the machine after its boot.
func (l loss) cutPower() {
	silentSince := l.switchOff()
	l.must(l.lab.Boot(l.ctx, l.victim))
	after := l.redundantStatus(l.survivors[0])
	if _, hasData := l.instances[l.victim]; hasData {
		l.await(l.victim, l.block("spread-status"))
		l.startInstance(l.victim)
	}
	l.judge(after, silentSince)
}

// cutNetwork keeps the victim's instance running, so that the judge sees whatever it can still do, also after the machine's return.
func (l loss) cutNetwork() {
	release := l.lockOnVictim()
	defer release()
	instance, hasData := l.instances[l.victim]
	if hasData {
		instance.CutOff()
	}
	l.must(l.lab.Disconnect(l.ctx, l.victim))
	silentSince := time.Now()
	l.awaitWork()
	l.must(l.lab.Heal(l.ctx, l.victim))
	if hasData {
		instance.Reconnected()
	}
	l.judge(l.redundantStatus(l.survivors[0]), silentSince)
}

// killContainer crashes the node, which Docker then restarts. The machine and its gateway stay up.
func (l loss) killContainer() {
	node, err := l.container(l.ctx, l.victim, "db-node")
	l.must(err)
	if verdict := l.verdict(); len(verdict.Faults) > 0 {
		l.t.Errorf("before the loss:\n%s", verdict)
	}
	l.must(node.KillInit(l.ctx))
	deadSince := time.Now()
	l.awaitWork()
	l.judge(l.redundantStatus(l.survivors[0]), deadSince)
}

// replace runs on a survivor that has no image of pgquorum.
func (l loss) replace() {
	l.run(second, "docker images --format '{{.Repository}}:{{.Tag}}' | grep ^pgquorum | xargs -r docker rmi >/dev/null; docker images -q 'pgquorum*'", `^$`)
	silentSince := l.switchOff()
	l.await(second, nodeCommand+"status | grep -F 'pgquorum-db/deploy --hosts'")
	l.judge(l.before, silentSince)

	l.run(second, deployLine+" --hosts 10.0.0.4,10.0.0.2,10.0.0.3")
	l.machineOf["db1"] = fourth
	l.bringUp(fourth)
	if verdict := l.verdict(); len(verdict.Faults) > 0 {
		l.t.Errorf("the application has noticed the replacement:\n%s", verdict)
	}
}

// judge ends the round. The victim has acknowledged no packet since that moment.
func (l loss) judge(after stack.Status, silentSince time.Time) {
	verdict := l.verdict()
	harness.ReportTime(l.t, "commits", verdict.Pauses[application.Order])
	harness.ReportTime(l.t, "busy-row", verdict.Pauses[application.Sale])
	harness.ReportTime(l.t, "leader", verdict.Pauses[application.Lead])
	l.results.add(l.t.Name(), l.lab.Address(l.victim), verdict)

	if l.hasPrimary() {
		l.judgeFailover(verdict, silentSince)
		return
	}
	if len(verdict.Faults) > 0 {
		l.t.Errorf("the application on the other machines has noticed the loss:\n%s", verdict)
	}
	if verdict.FalseBelief > 0 {
		l.t.Errorf("the former leader believed in its lock for %s after the next one had it", verdict.FalseBelief)
	}
	if after.Epoch != l.before.Epoch {
		l.t.Errorf("the primary has moved %d times", after.Epoch-l.before.Epoch)
	}
}

// judgeFailover accepts what the manual says of one: listeners miss notifications, and unlogged rows and asynchronous commits are lost.
func (l loss) judgeFailover(verdict application.Verdict, silentSince time.Time) {
	l.t.Logf("at the failover:\n%s", verdict)
	if len(verdict.Faults[application.Error]) == 0 {
		l.t.Error("no session has ended, so the primary was not lost")
	}
	for _, kind := range []application.Kind{application.LostRow, application.SecondLeader} {
		if found := verdict.Faults[kind]; len(found) > 0 {
			l.t.Errorf("%s: %v", kind, errors.Join(found...))
		}
	}
	for _, fault := range verdict.Faults[application.Error] {
		failure, _ := errors.AsType[application.Failure](fault)
		if !isListedAtFailover(failure, silentSince) {
			l.t.Errorf("the manual does not list this error: %v", failure)
		}
	}
}

// isListedAtFailover follows "Errors at a failover" in the guide to connecting. Nobody cancels, and a new primary comes in time.
func isListedAtFailover(failure application.Failure, silentSince time.Time) bool {
	refusal, hasCode := errors.AsType[*pgconn.PgError](failure)
	if !hasCode {
		_, isLogin := errors.AsType[*pgconn.ConnectError](failure)
		return !isLogin && !pgconn.Timeout(failure) // a connection has broken
	}
	if refusal.Code == "57P02" {
		return failure.Sent().Before(silentSince)
	}
	return slices.Contains([]string{"40001", "08Q01", "08007", "57P01"}, refusal.Code)
}

// lossTable has a line for each loss.
type lossTable struct{ lines []string }

func (table *lossTable) add(test, address string, verdict application.Verdict) {
	_, name, _ := strings.Cut(test, "/")
	table.lines = append(table.lines, fmt.Sprintf("%s\t%s\t%d\t%.2f\t%.2f\t%.2f\t%.2f\t", name, address, len(verdict.Faults[application.Error]),
		verdict.Pauses[application.Order].Seconds(), verdict.Pauses[application.Sale].Seconds(), verdict.Pauses[application.Lead].Seconds(),
		verdict.FalseBelief.Seconds()))
}

func (table *lossTable) String() string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "loss\tmachine\terrors\tcommits\tbusy row\tno leader\tfalse belief\t")
	fmt.Fprintln(w, strings.Join(table.lines, "\n"))
	w.Flush()
	return text.String()
}
