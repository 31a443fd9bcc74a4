// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// appsRun is real applications under load, behind the gateway of the shipped compose file.
type appsRun struct {
	*harness.Cluster
	apps []*runningApp
	stop func() // ends the clients after their current requests
}

// appTally is what an application has noticed during some changes of the primary.
type appTally struct {
	requests  int
	failed    []appResult
	listeners int // that ended
}

// TestApps changes the primary under real applications. Switchovers and a rolling restart may fail no request and end no
// listener. A kill may only fail a write or a transaction. No acknowledged write may be lost, and none may be stored twice.
func TestApps(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Alone)
	rounds := harness.Rounds(t, 10)
	r := startApps(t, os.Getenv("PGQ_BENCH_PART"), rounds)
	planned := r.tally(append(slices.Repeat([]func(){r.switchOver}, rounds), r.restart))
	for _, a := range r.apps {
		for _, f := range planned[a].failed {
			t.Errorf("%s, at a planned change: %s: %.600v", a.name, f.path, f.err)
		}
		if n := planned[a].listeners; n > 0 {
			t.Errorf("%s: %d listeners have ended at planned changes", a.name, n)
		}
		r.checkListener(a)
	}
	kills := r.tally(slices.Repeat([]func(){r.kill}, rounds))
	r.stop()
	table := fmt.Sprintf("|Application|Requests|Errors in %d switchovers and a restart|Errors in %[1]d kills|Listeners ended by kills|Lost or doubled|\n", rounds) +
		"|---|---|---|---|---|---|\n"
	for _, a := range r.apps {
		for _, f := range kills[a].failed {
			report := t.Logf
			if !f.mayFailAtKill() {
				report = t.Errorf
			}
			report("%s, at a kill: %s: %.600v", a.name, f.path, f.err)
		}
		table += fmt.Sprintf("|%s|%d|%d|%d|%d|%d|\n", a.name, planned[a].requests+kills[a].requests, len(planned[a].failed)+planned[a].listeners,
			len(kills[a].failed), kills[a].listeners, r.checkStored(a))
	}
	t.Logf("\n%s", table)
}

// mayFailAtKill reports whether a failed request has the gateway's error for a write in doubt, a lost transaction or an open
// cursor. A query may only fail if it may have caused the crash (PROTOCOL 16.17).
func (f appResult) mayFailAtKill() bool {
	texts := []string{"check whether your change was committed", "this transaction is not committed", "this change is committed", "it used a cursor WITH HOLD"}
	// MediaWiki's API hides why a session has ended, and may report only what its clean-up has then met. That clean-up can
	// also spin for ever, in LBFactory::executePostTransactionCallbacks. Its timeout is not excused: a hung gateway gives the same.
	texts = append(texts, "DBQueryDisconnectedError", "No atomic section is open", "session state is out of sync")
	if f.pure {
		texts = []string{"A statement can cause a crash"}
	}
	return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(f.err.Error(), text) })
}

// startApps installs the applications whose names contain part, each as an ordinary role, and starts their clients.
func startApps(t *testing.T, part string, rounds int) *appsRun {
	built, err := docker.Run(harness.Deadline(t, 20*time.Minute), nil, "docker", "build", "-q", "-t", "pgquorum-apps", "--build-arg", "BASE="+harness.OfficialImage(t, "17"), "e2e/apps")
	if err != nil {
		t.Fatal(err)
	}
	r := &appsRun{Cluster: harness.StartIdleCluster(t, harness.Options{
		Minutes: 15 + 2*rounds, Env: map[string]string{"PGQUORUM_LOG_LEVEL": "info"},
	})}
	r.Must(r.Up(r.Ctx, stack.Gateway))
	r.Must(r.WaitGateway(r.Ctx))
	for i, a := range apps {
		if strings.Contains(a.name, part) {
			r.apps = append(r.apps, r.install(a, strings.TrimSpace(built.Stdout), fmt.Sprint(a.start, i)))
		}
	}
	if len(r.apps) == 0 {
		t.Fatalf("no application has %q in its name", part)
	}
	var clients []func()
	stop := make(chan struct{})
	for _, a := range r.apps {
		for number := range clientsPerApp {
			c, err := a.newClient(harness.Deadline(t, 10*time.Minute))
			r.Must(err)
			clients = append(clients, func() { a.runClient(r.Ctx, c, number, stop) })
		}
	}
	var running sync.WaitGroup
	for _, client := range clients {
		running.Go(client)
	}
	r.stop = sync.OnceFunc(func() { close(stop); running.Wait() })
	t.Cleanup(r.stop)
	for range 2 { // the first requests load code
		r.waitServed()
	}
	return r
}

func (r *appsRun) install(a app, image, database string) *runningApp {
	r.T.Helper()
	primary := r.PrimaryNode()
	for _, statement := range []string{"create role %s login password '" + appPassword + "'", "create database %s owner %[1]s"} {
		_, err := r.SQL(r.Ctx, primary, fmt.Sprintf(statement, database))
		r.Must(err)
	}
	scripts, err := filepath.Abs("e2e/apps")
	r.Must(err)
	c := harness.StartContainer(r.T, docker.Options{
		Image: image, Args: []string{"/apps/start", a.start},
		Env:   []string{"PGHOST=" + stack.Gateway, "PGUSER=" + database, "PGDATABASE=" + database, "PGPASSWORD=" + appPassword},
		Flags: []string{"--init", "--network", r.Project() + "_default", "-v", scripts + ":/apps:ro"},
	})
	ip, err := c.IP(r.Ctx)
	r.Must(err)
	return &runningApp{app: a, container: c, base: "http://" + net.JoinHostPort(ip, "8000")}
}

// waitServed waits until every client has had a good answer to a new request.
func (r *appsRun) waitServed() {
	r.T.Helper()
	now := time.Now()
	for _, a := range r.apps {
		r.Must(docker.Wait(harness.Deadline(r.T, harness.HangTimeout), "good answers", func(context.Context) error { return a.checkServedSince(now) }))
	}
}

// tally makes changes one after another. After each, the cluster must be redundant and every client served again.
func (r *appsRun) tally(changes []func()) map[*runningApp]appTally {
	r.T.Helper()
	began, before, all := time.Now(), harness.ReadCPUTimes(r.T), map[*runningApp]appTally{}
	for _, a := range r.apps {
		all[a] = appTally{listeners: -r.endedListeners(a)}
	}
	for _, change := range changes {
		old := r.AwaitRedundancy()
		change()
		_, err := r.WaitEpoch(harness.Deadline(r.T, harness.HangTimeout), old.Epoch)
		r.Must(err)
		r.waitServed()
	}
	for a, tally := range all {
		results := a.since(began)
		tally.requests, tally.listeners = len(results), tally.listeners+r.endedListeners(a)
		tally.failed = slices.DeleteFunc(results, func(f appResult) bool { return f.err == nil })
		all[a] = tally
	}
	r.T.Logf("%d changes in %s; the CPUs were %.0f %% busy", len(changes), time.Since(began).Round(time.Second), before.Busy(r.T))
	return all
}

func (r *appsRun) switchOver() { r.ExecOnPrimary("pgquorum switchover") }
func (r *appsRun) restart()    { r.ExecOnPrimary("pgquorum restart") }

func (r *appsRun) kill() {
	primary := r.ContainerOf(r.PrimaryNode())
	state, err := primary.State(r.Ctx)
	r.Must(err)
	r.Must(harness.KillAtOnce(r.Ctx, primary, state))
}

func (r *appsRun) endedListeners(a *runningApp) int {
	return strings.Count(harness.Logs(r.T, a.container), "the listener has ended")
}

// checkListener checks that an application's listener, if it has one, has acted on every write so far.
func (r *appsRun) checkListener(a *runningApp) {
	r.T.Helper()
	var seen func(context.Context) (string, error)
	switch a.start {
	case "node":
		c, err := a.newClient(r.Ctx)
		r.Must(err)
		seen = func(ctx context.Context) (string, error) { return a.send(ctx, c, appRequest{path: "/heard"}, "") }
	case "minion":
		seen = func(ctx context.Context) (string, error) { return a.query(ctx, storedItems) }
	default:
		return
	}
	results := a.since(time.Time{})
	err := docker.Wait(harness.Deadline(r.T, harness.HangTimeout), "the listener of "+a.name, func(ctx context.Context) error {
		keys, err := seen(ctx)
		if wrong := wrongKeys(results, keys); err == nil && len(wrong) > 0 {
			err = fmt.Errorf("missed or doubled: %v", wrong)
		}
		return err
	})
	if err != nil {
		r.T.Error(err)
	}
}

// checkStored checks the database against the clients' results, and returns the number of wrong keys.
func (r *appsRun) checkStored(a *runningApp) int {
	r.T.Helper()
	keys, err := a.query(r.Ctx, a.stored)
	r.Must(err)
	wrong := wrongKeys(a.since(time.Time{}), keys)
	if len(wrong) > 0 {
		r.T.Errorf("%s: lost or doubled: %v", a.name, wrong)
	}
	return len(wrong)
}

// wrongKeys lists the writes that are acknowledged but not among the lines, or are there twice.
func wrongKeys(results []appResult, lines string) (wrong []string) {
	count := map[string]int{}
	for key := range strings.SplitSeq(strings.TrimSpace(lines), "\n") {
		count[key]++
	}
	for _, r := range results {
		if r.writes && (count[r.key] > 1 || count[r.key] == 0 && r.err == nil) {
			wrong = append(wrong, r.key)
		}
	}
	return wrong
}
