// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestManual is the life of a cluster that was formed with PGQUORUM_FAILOVER=manual: its primary changes when an operator
// says so, and every wait for him names the command that ends it.
func TestManual(t *testing.T) {
	w := startWorld(t, setup{
		project: "pgq-manual", port: 25461, env: map[string]string{"PGQUORUM_FAILOVER": "manual"}, args: []string{"-c", "fsync=on"},
	})
	w.steps([]step{
		{"a crash of postgres", manualCrash},
		{"the container of the primary is gone", manualGone},
		{"a planned stop, and resume", manualStop},
		{"a stranger acknowledges commits", pretended},
		{"settings that keep the other nodes out", barred},
		{"every counter moves", countersMove},
	})
	w.finish()
	w.steps([]step{{"another port, and the whole stack stopped", manualPort}})
}

// manualCrash: nobody else takes over, so Postgres is started where it was.
func manualCrash(w *world) {
	before := w.redundant(time.Minute)
	w.must(w.killPostmaster(w.ctx, before.Primary))
	w.writes()
	if now := w.redundant(time.Minute); now.Primary != before.Primary || now.Epoch != before.Epoch {
		w.t.Fatalf("%s of epoch %d has become %s of epoch %d", before.Primary, before.Epoch, now.Primary, now.Epoch)
	}
}

// manualGone: the status and the health of a node that is left say which command chooses another primary, and it does,
// wherever it is given.
func manualGone(w *world) {
	before := w.redundant(time.Minute)
	c := w.container(before.Primary)
	w.must(c.Kill(w.ctx))
	left := w.standbys(before.Primary)
	w.waysOut(left[0], "pgquorum switchover [NODE]")
	if now, err := w.AnyStatus(w.ctx); err != nil || now.Epoch != before.Epoch || now.Primary != "" {
		w.t.Fatalf("it has helped itself: primary %q in epoch %d after %d, %v", now.Primary, now.Epoch, before.Epoch, err)
	}
	for i, n := range left { // who is the primary already is refused
		if _, err := w.exec(w.ctx, n, "pgquorum switchover "+left[1]); (err == nil) != (i == 0) {
			w.t.Fatalf("switchover to %s, given on %s: %v", left[1], n, err)
		}
	}
	w.writes()
	if p := w.primary(); p != left[1] {
		w.t.Errorf("%s was asked for, and %s is the primary", left[1], p)
	}
	w.must(c.Restart(w.ctx)) // the next step waits for it
}

// manualStop: a planned stop moves the primary no more than a crash does; resume ends all of it.
func manualStop(w *world) {
	before := w.redundant(time.Minute)
	c := w.container(before.Primary)
	_, err := c.Stop(w.ctx, 20*time.Second)
	w.must(err)
	n := w.other(before.Primary)
	w.waysOut(n, "pgquorum resume")
	_, err = w.exec(w.ctx, n, "pgquorum resume")
	w.must(err)
	w.writes()
	w.must(c.Restart(w.ctx))
	w.settle("automatic failover is on", time.Minute)
	_, err = w.exec(w.ctx, n, "pgquorum pause && pgquorum status | grep PAUSED")
	w.must(err)
}

// manualPort changes the port where only Postgres' own files say so, and starts everything again, while paused.
func manualPort(w *world) {
	before := w.redundant(time.Minute)
	for _, n := range w.Nodes() {
		_, err := w.sql(w.ctx, n, "alter system set port = 5433")
		w.must(err)
	}
	_, err := w.Compose(w.ctx, "stop")
	w.must(err)
	_, err = w.Compose(w.ctx, "start")
	w.must(err)
	if now := w.redundant(time.Minute); now.Primary != before.Primary || now.Epoch != before.Epoch {
		w.t.Errorf("%s of epoch %d has become %s of epoch %d", before.Primary, before.Epoch, now.Primary, now.Epoch)
	}
	if got, err := w.exec(w.ctx, before.Primary, "psql -XAt -U postgres -p 5433 -c 'select count(*) from pg_stat_replication'"); err != nil || got != "2" {
		w.t.Errorf("on port 5433: %s, %v", got, err)
	}
}

// writes waits for an acknowledged write that begins now.
func (w *world) writes() {
	w.t.Helper()
	ctx, cancel := w.limit(time.Minute)
	defer cancel()
	w.must(w.ledger.WaitAck(ctx))
}

// waysOut waits until a node's status names the command. Its health and a log do so too.
func (w *world) waysOut(node, command string) {
	w.t.Helper()
	w.tells(node, "pgquorum status --json || true", command, 0)
	w.tells(node, "pgquorum health", command, 0)
	ctx, cancel := w.limit(30 * time.Second)
	defer cancel()
	w.must(docker.Wait(ctx, "a log to name "+command, func(ctx context.Context) error {
		if !strings.Contains(w.Logs(ctx), command) {
			return errors.New("none does")
		}
		return nil
	}))
}

// barred: a standby that nobody could follow streams like any other. The status tells of it before it is needed (PROTOCOL 12.2.d).
func barred(w *world) {
	p := w.primary()
	s := w.standbys(p)[0]
	alter := func(how string) {
		_, err := w.sql(w.ctx, s, "alter system "+how)
		w.must(err)
	}
	alter("set ssl = off")
	w.tells(p, "pgquorum status | cat", "the setting ssl = off keeps the other nodes from this Postgres", 0)
	alter("set ssl = on") // without a certificate of the user's
	alter("set listen_addresses = 'localhost'")
	w.tells(p, "pgquorum status | cat", "the setting listen_addresses = 'localhost' keeps", 0)
	w.tells(p, "pgquorum status | cat", "redundant no", 0)
	w.tells(p, "pgquorum switchover "+s, "other nodes could not follow it", 1)
	alter("reset listen_addresses")
	w.redundant(time.Minute)
	_, err := docker.Command(w.ctx, "restart", w.container(s).ID)
	w.must(err)
	w.tells(s, `psql -U postgres -Atc 'show ssl_cert_file'`, "/pg/server.crt", 0)
	alter("reset ssl")
	w.redundant(time.Minute)
}

// countersMove: each counter that docs/metrics.md promises has counted something in this life, on one node at least. Those of gateways
// are for TestGatewayOfNode, and those of commits that may be lost for TestCluster and TestWaits.
func countersMove(w *world) {
	p := w.primary()
	for _, n := range w.Nodes() { // put right within a second, also on standbys
		_, err := w.sql(w.ctx, n, "alter system set fsync = off")
		w.must(err)
		w.tells(n, `grep -c fsync "$PGDATA"/postgresql.auto.conf`, "0", 1)
	}
	_, err := w.exec(w.ctx, p, "exec 3<>/dev/tcp/127.0.0.1/7432 && echo hello >&3") // a stranger
	w.must(err)
	w.counted(6, func(name string) bool {
		return !strings.HasPrefix(name, "pgquorum_gateway_") && name != cancelledWaits && name != discardedTransactions
	})
}

// counted waits until the counters of docs/metrics.md that which picks have counted something. There are at least so many.
func (w *world) counted(least int, which func(string) bool) {
	w.t.Helper()
	doc, err := os.ReadFile("../docs/metrics.md")
	w.must(err)
	var want []string
	for _, m := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\| (counter|histogram)").FindAllStringSubmatch(string(doc), -1) {
		if which(m[1]) {
			want = append(want, m[1])
		}
	}
	if len(want) < least {
		w.t.Fatalf("docs/metrics.md lists %v", want)
	}
	ctx, cancel := w.limit(20 * time.Second)
	defer cancel()
	w.must(docker.Wait(ctx, "every counter to have moved", func(ctx context.Context) error {
		still := slices.Clone(want)
		for _, n := range w.Nodes() {
			text, err := w.exec(ctx, n, `exec 3<>/dev/tcp/127.0.0.1/8008 && printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3 && cat <&3`)
			if err != nil {
				return err
			}
			still = slices.DeleteFunc(still, func(name string) bool {
				return regexp.MustCompile(`(?m)^` + name + `(_count)?(\{.*\})? [0-9.]*[1-9]`).MatchString(text)
			})
		}
		if len(still) > 0 {
			return fmt.Errorf("these stand at zero: %v", still)
		}
		return nil
	}))
}
