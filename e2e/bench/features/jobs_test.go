// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package features

import (
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// job does what is measured, and returns the time that counts.
type job func(*project) time.Duration

// step prepares or checks a job. It may be nil.
type step func(*project)

func (s step) run(p *project) {
	if s != nil {
		s(p)
	}
}

func shell(script string) step { return func(p *project) { p.Sh(script) } }

func timed(steps ...step) job {
	return func(p *project) time.Duration {
		began := time.Now()
		for _, s := range steps {
			s(p)
		}
		return time.Since(began)
	}
}

func onHost(script string) job      { return timed(shell(script)) }
func untilCommit(script string) job { return timed(shell(script), (*project).awaitCommit) }
func untilReady(script string) job  { return timed(shell(script), (*project).awaitReady) }

func inClient(script string) job {
	return func(p *project) time.Duration {
		_, took := p.exec(p.client.ID, script)
		return took
	}
}

func inService(service, script string) job {
	return func(p *project) time.Duration {
		_, took := p.exec(p.container(service), script)
		return took
	}
}

// pauseOf is the longest time between two commits of a client that commits every 10 ms, and connects again when it must.
func pauseOf(script string) job {
	return func(p *project) time.Duration {
		stop := p.startLoad(`while :; do sql <<<'INSERT INTO beats DEFAULT VALUES \watch 0.01' || sleep 0.02; done`, "beats")
		p.Sh(script)
		p.awaitCommit()
		stop()
		pause, err := time.ParseDuration(p.sql("SELECT max(extract(epoch FROM gap)) FROM (SELECT at - lag(at) OVER (ORDER BY at) FROM beats) gaps (gap)") + "s")
		if err != nil {
			p.T.Fatal(err)
		}
		return pause
	}
}

// startLoad empties a table, runs a script in the background of the client, and waits until that has written to the table.
func (p *project) startLoad(script, table string) (stop func()) {
	group := p.inClient(fmt.Sprintf(`sql -c 'TRUNCATE %s'; set -m; { %s; } </dev/null &>/dev/null & echo $!
		until [ "$(sql -c 'SELECT EXISTS (TABLE %[1]s)')" = t ]; do kill -0 $!; sleep 0.02; done`, table, script))
	return func() { p.inClient("kill -- -" + group) }
}

// expectNewServer checks that PostgreSQL has started since the last measured job began, and has the data.
func expectNewServer(p *project) {
	p.awaitReady()
	p.expect(fmt.Sprintf("SELECT count(*) FROM orders WHERE pg_postmaster_start_time() > '%s'", p.began.Format(time.RFC3339Nano)), p.input.orders())
}

// expectNewCopy checks that a standby has the data, in files that it has got since the last measured job began.
func expectNewCopy(service string) step {
	return func(p *project) {
		p.awaitReady()
		query := fmt.Sprintf("SELECT count(*) FROM orders WHERE pg_is_in_recovery() AND (SELECT change >= '%s' FROM pg_stat_file('PG_VERSION'))", p.began.Format(time.RFC3339))
		if got, _ := p.exec(p.container(service), `sql -c "`+query+`"`); got != fmt.Sprint(p.input.orders()) {
			p.T.Fatalf("%s has %s rows in a new copy", service, got)
		}
	}
}

func (p *project) useImageOf(major string) {
	p.Sh(fmt.Sprintf("docker tag %s localhost/library/postgres:%s; sed -Ei 's/postgres:[0-9]+/postgres:%[2]s/' compose.yml", harness.OfficialImage(p.T, major), major))
}
