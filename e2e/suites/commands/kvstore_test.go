// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package commands

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// checkKVStore follows examples/lock. A lock holder is frozen until another node takes the lock, after which its old
// token has no effect. Finally the store is used on a node whose Postgres has just died.
func checkKVStore(tc *harness.Cluster) {
	p := harness.NewDocShell(tc.T, tc.Environ())
	if output := p.Run("api-store"); !strings.HasSuffix(output, "\nblue\n") {
		tc.T.Errorf("it prints %q", output)
	}
	primary := tc.PrimaryNode()
	p.SetEnv("PRIMARY", primary)
	p.Run("lock-setup")
	job, err := os.ReadFile(filepath.Join(p.Dir, "report.sh"))
	tc.Must(err)
	frozen := "pg2"
	if primary == frozen {
		frozen = "pg3"
	}
	c := tc.ContainerOf(frozen)
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	ended := make(chan string, 1)
	go func() {
		// Its work lasts until it is thawed, however long the freeze takes to begin.
		res, err := c.Exec(ctx, "sh", "-c", "sleep() { until [ -e /tmp/thawed ]; do command sleep 0.1; done; }\n"+string(job))
		ended <- fmt.Sprint(res.Stdout, res.Stderr, err)
	}()
	holder := func(want string) {
		tc.T.Helper()
		tc.Must(docker.Wait(ctx, fmt.Sprintf("the lock to be held by %q", want), func(ctx context.Context) error {
			got, err := tc.Exec(ctx, "pg1", `locks="$(pgquorum store list lock/ --linearizable)" && echo "$locks" | cut -f 3`)
			if err == nil && got != want {
				err = fmt.Errorf("it is held by %q", got)
			}
			return err
		}))
	}
	holder(frozen)
	tc.Must(c.Pause(ctx))
	holder("")
	if output := p.Run("lock-run"); output != "UPDATE 1\n" {
		tc.T.Errorf("the next holder prints %q", output)
	}
	tc.Must(c.Unpause(ctx))
	_, err = tc.Exec(ctx, frozen, "touch /tmp/thawed")
	tc.Must(err)
	if output := <-ended; !strings.HasPrefix(output, "UPDATE 0\n") {
		tc.T.Errorf("the frozen holder prints %q", output)
	}
	if text, err := tc.SQL(ctx, primary, "SELECT text FROM report"); err != nil || text != "made by pg1" {
		tc.T.Errorf("the report is %q, %v", text, err)
	}
	tc.AwaitRedundancy()
	primary = tc.PrimaryNode()
	tc.Must(tc.KillPostmaster(ctx, primary))
	if got, err := tc.Exec(ctx, primary, "pgquorum store put colour red >/dev/null && pgquorum store get colour"); err != nil || got != "red" {
		tc.T.Errorf("while postgres is down: %q, %v", got, err)
	}
	if got, err := tc.Exec(ctx, primary, `psql -h /run/pgquorum -Atc "select value from store_get('colour')"`); err != nil || got != "red" {
		tc.T.Errorf("in SQL, while postgres is down: %q, %v", got, err)
	}
	tc.WaitSettled("store")
}
