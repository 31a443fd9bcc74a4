// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// checkKVStore follows examples/lock. A lock holder is frozen until another node takes the lock, after which its old
// token has no effect. Finally the store is used on a node whose Postgres has just died.
func checkKVStore(tc *testCluster) {
	p := newDocShell(tc.t, tc.Environ())
	if output := p.run("api-store"); !strings.HasSuffix(output, "\nblue\n") {
		tc.t.Errorf("it prints %q", output)
	}
	primary := tc.primary()
	p.setEnv("PRIMARY", primary)
	p.run("lock-setup")
	job, err := os.ReadFile(filepath.Join(p.dir, "report.sh"))
	tc.must(err)
	frozen := "pg2"
	if primary == frozen {
		frozen = "pg3"
	}
	c := tc.container(frozen)
	ctx, cancel := tc.withTimeout(time.Minute)
	defer cancel()
	ended := make(chan string, 1)
	go func() {
		// Its work lasts until it is thawed, however long the freeze takes to begin.
		res, err := c.Exec(ctx, "sh", "-c", "sleep() { until [ -e /tmp/thawed ]; do command sleep 0.1; done; }\n"+string(job))
		ended <- fmt.Sprint(res.Stdout, res.Stderr, err)
	}()
	holder := func(want string) {
		tc.t.Helper()
		tc.must(docker.Wait(ctx, fmt.Sprintf("the lock to be held by %q", want), func(ctx context.Context) error {
			got, err := tc.exec(ctx, "pg1", `locks="$(pgquorum store list lock/ --linearizable)" && echo "$locks" | cut -f 3`)
			if err == nil && got != want {
				err = fmt.Errorf("it is held by %q", got)
			}
			return err
		}))
	}
	holder(frozen)
	tc.must(c.Pause(ctx))
	holder("")
	if output := p.run("lock-run"); output != "UPDATE 1\n" {
		tc.t.Errorf("the next holder prints %q", output)
	}
	tc.must(c.Unpause(ctx))
	_, err = tc.exec(ctx, frozen, "touch /tmp/thawed")
	tc.must(err)
	if output := <-ended; !strings.HasPrefix(output, "UPDATE 0\n") {
		tc.t.Errorf("the frozen holder prints %q", output)
	}
	if text, err := tc.sql(ctx, primary, "SELECT text FROM report"); err != nil || text != "made by pg1" {
		tc.t.Errorf("the report is %q, %v", text, err)
	}
	tc.waitRedundant(time.Minute)
	primary = tc.primary()
	tc.must(tc.killPostmaster(ctx, primary))
	if got, err := tc.exec(ctx, primary, "pgquorum store put colour red >/dev/null && pgquorum store get colour"); err != nil || got != "red" {
		tc.t.Errorf("while postgres is down: %q, %v", got, err)
	}
	if got, err := tc.exec(ctx, primary, `psql -h /run/pgquorum -Atc "select value from store_get('colour')"`); err != nil || got != "red" {
		tc.t.Errorf("in SQL, while postgres is down: %q, %v", got, err)
	}
	tc.waitSettled("store", time.Minute)
}
