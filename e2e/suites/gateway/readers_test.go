// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const serverAddress = "select host(inet_server_addr())"

// TestReaders: sessions of the read port outlast their standby, never go back in time, and leave stale data
// (PROTOCOL 16.29 to 16.31).
func TestReaders(t *testing.T) {
	needs.Declare(t, needs.Long)
	t.Setenv("PGQUORUM_GATEWAY_MAX_LAG", "20s")
	p := startPooled(t, map[string]string{"PGQUORUM_DRAIN": "20s", "PGQUORUM_STOP_TIMEOUT": "1m"})
	for _, check := range []func(pooled){checkBusyReaders, checkNoStepBack, checkCutOffStandby, checkLongDrain, checkReadPassthrough} {
		p.AwaitRedundancy()
		check(p)
	}
}

func checkBusyReaders(p pooled) {
	var readers sync.WaitGroup
	working, stop := context.WithCancel(p.Ctx)
	defer readers.Wait()
	defer stop()
	var transactions sync.RWMutex // a failover may end one
	for range 4 {
		c := p.connect("port=5433")
		p.do(c, "set app.tenant = '7'")
		readers.Go(func() {
			defer c.Close(p.Ctx)
			for tick := time.Tick(20 * time.Millisecond); working.Err() == nil; <-tick {
				read := func(pgx.Tx) error {
					return c.QueryRow(p.Ctx, "select where current_setting('app.tenant') = $1", "7").Scan()
				}
				err := read(nil)
				if err == nil && transactions.TryRLock() {
					err = pgx.BeginFunc(p.Ctx, c, read)
					transactions.RUnlock()
				}
				if err != nil {
					p.T.Errorf("a reader gets %v", err)
					return
				}
			}
		})
	}
	p.ExecOnPrimary("pgquorum restart")
	old := p.AwaitRedundancy().Primary
	p.await(old, "select count(*)"+appBackends, "0")
	transactions.Lock()
	defer transactions.Unlock()
	p.KillAndAwaitFailover(old)
	p.Must(p.Up(p.Ctx, old))
	p.AwaitRedundancy()
}

// reader returns a session of the read port, its standby, and the other one.
func (p pooled) reader() (c *pgx.Conn, own, other string) {
	c, standbys := p.connect("port=5433"), p.Standbys(p.PrimaryNode())
	p.awaitReader(c, "select pg_is_in_recovery()::text", "true")
	ip, err := p.ContainerOf(standbys[0]).IP(p.Ctx)
	if p.Must(err); p.ask(c, serverAddress) != ip {
		slices.Reverse(standbys)
	}
	return c, standbys[0], standbys[1]
}

func (p pooled) awaitReader(c *pgx.Conn, sql, want string) {
	p.T.Helper()
	p.Eventually(sql+" to return "+want, func(context.Context) error {
		if got := p.ask(c, sql); got != want {
			return errors.New("it returns " + got)
		}
		return nil
	})
}

// checkNoStepBack takes a reader's standby away while the other one lacks a row that it has seen.
func checkNoStepBack(p pooled) {
	const state = "select concat(count(*), pg_is_in_recovery()) from rows"
	c, own, other := p.reader()
	p.MustSQL(other, "select pg_wal_replay_pause()")
	p.await(other, "select pg_get_wal_replay_pause_state()", "paused")
	p.MustSQL(p.PrimaryNode(), insertRow)
	p.awaitReader(c, state, "1t")
	p.KillNodes(own)
	if got := p.ask(c, state); got != "1f" {
		p.T.Errorf("rows and recovery at the next server: %s, want the primary's", got)
	}
	p.MustSQL(other, "select pg_wal_replay_resume()")
	p.awaitReader(c, state, "1t")
	p.Must(p.Up(p.Ctx, own))
}

func checkCutOffStandby(p pooled) {
	c, own, other := p.reader()
	checkCancelRequest(p.Cluster, c)
	primary := p.PrimaryNode()
	heal, err := p.Partition(p.Ctx, own, harness.PostgresPort, harness.RaftPort, primary)
	p.Must(err)
	relink, err := p.Partition(p.Ctx, own, harness.RaftPort, 8008, primary, other)
	p.Must(err)
	p.MustSQL(primary, "truncate rows")
	p.awaitReader(c, "select count(*)::text from rows", "0")
	p.await(own, "select count(*) from rows", "1")
	p.ExecAsPostgres(own, "pgquorum status | grep -E '^"+own+" .* [0-9]{2,} s '")
	p.Must(errors.Join(heal(p.Ctx), relink(p.Ctx)))
}

// checkLongDrain restarts a reader's standby while only the draining primary knows what it may have seen. The history must
// count the writers' wait, and the operator must hear of a drain that runs out.
func checkLongDrain(p pooled) {
	h := p.holdSwitchover()
	held := time.Now()
	c, own, _ := p.reader()
	p.KillNodes(own)
	p.Must(p.Up(p.Ctx, own))
	p.await(own, "select status from pg_stat_wal_receiver", "streaming")
	p.Must(c.Ping(harness.Deadline(p.T, time.Minute)))
	waited := time.Since(held)
	h.finish()
	primary := p.AwaitRedundancy().Primary
	var outage float64
	if _, err := fmt.Sscanf(p.ExecOnPrimary("pgquorum explain | grep ^outage"), "outage %f s", &outage); err != nil || outage < waited.Seconds() {
		p.T.Errorf("clients have waited %s, and the history has %.2f s: %v", waited, outage, err)
	}
	p.do(p.connect(""), "begin; insert into rows values (0)")
	p.CheckOutput(primary, 0, "pgquorum switchover --drain 1s", "the drain ran out")
}

// checkReadPassthrough checks who ends a reader's TLS: only a node's certificate has a node's name.
func checkReadPassthrough(p pooled) {
	await := func(node bool) {
		p.Eventually("the certificate to be the right one", func(context.Context) error {
			c := p.connect("port=5433")
			defer c.Close(p.Ctx)
			cert := c.PgConn().Conn().(*tls.Conn).ConnectionState().PeerCertificates[0]
			if slices.Contains(p.Nodes(), cert.DNSNames[0]) != node {
				return fmt.Errorf("it is for %v", cert.DNSNames)
			}
			return errors.Join(cert.VerifyHostname("localhost"), cert.VerifyHostname("127.0.0.1"), cert.VerifyHostname("db"))
		})
	}
	await(false)
	p.ExecOnPrimary("pgquorum config set ssl_ca_file=/var/lib/postgresql/pgquorum/pg/root.crt")
	await(true)
}
