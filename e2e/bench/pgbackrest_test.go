// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"crypto/rand"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// TestBenchPgBackRest has both tools back up the same server of PGQ_BENCH_SIZE_MB under a steady load, and restore it. Both use
// zstd's fastest level, all CPUs and the same directory.
func TestBenchPgBackRest(t *testing.T) {
	const image, mbPerScale = "pgq-pgbackrest", 15
	harness.BashIn(t, "e2e/origins", nil, "docker build -q -t "+image+" - <<E\nFROM "+harness.Image()+
		"\nRUN apt-get update -qq -o Acquire::Check-Valid-Until=false && apt-get install -y -qq --no-install-recommends pgbackrest\nE")
	share := t.TempDir()
	if err := os.Chmod(share, 0o777); err != nil {
		t.Fatal(err)
	}
	start := func(t *testing.T, args []string, env ...string) meteredContainer {
		return meteredContainer{t, harness.StartContainer(t, docker.Options{Image: image, Args: args,
			Flags: []string{"-h", "pg1", "--shm-size", "256m", "-v", harness.NewVolume(t) + ":/var/lib/postgresql", "-v", share + ":/backup"},
			Env:   append(env, "POSTGRES_PASSWORD="+harness.Password, "PGQUORUM_PEERS=pg1", "PGQUORUM_SECRET="+rand.Text()+rand.Text())})}
	}
	const pgBackRest = "pgbackrest --stanza=s --pg1-path=$PGDATA --repo1-path=/backup/theirs --log-level-file=off "
	const fast, parallel = " --compress-type=zst --compress-level=1", " --process-max=$(nproc)"
	const ready = "until pgquorum health --ready; do sleep 0.2; done"
	table := "||Ours|pgBackRest|Ratio|Our CPU time|Its CPU time|\n|---|---|---|---|---|---|\n"
	row := func(name string, ours, theirs stepCost) {
		table += fmt.Sprintf("|%s|%.1f s|%.1f s|%.2f|%.1f s|%.1f s|\n", name, ours.wall, theirs.wall, ours.wall/theirs.wall, ours.cpu, theirs.cpu)
	}
	if !t.Run("backup", func(t *testing.T) {
		c := start(t, []string{"-c", "archive_mode=on", "-c", "archive_command=test ! -e /tmp/filled || " + pgBackRest + "archive-push %p" + fast},
			"PGQUORUM_BACKUP=file:///backup", "PGQUORUM_BACKUP_TRIAL=no")
		c.run(ready + fmt.Sprintf("; pgquorum backup --wait && pgbench -q -i -I dtgvp -s %d && psql -Xqc CHECKPOINT", max(1, harness.EnvInt(t, "PGQ_BENCH_SIZE_MB", unlessShort(1000, 10))/mbPerScale)))
		c.run("until pgquorum status | tr -s ' \n' ' ' | grep -q ' 0 s behind'; do sleep 1; done; " + pgBackRest + "stanza-create && touch /tmp/filled")
		c.run("setsid sh -c '" + steadyLoad + "' postgres </dev/null >/dev/null 2>&1 &")
		for _, step := range [][2]string{{"Backup from disk", evictData}, {"Backup from the page cache", "cat $PGDATA/base/*/[0-9]* >/dev/null"}} {
			prepare := "psql -Xqc CHECKPOINT && " + step[1]
			c.run(prepare)
			ours := c.measure(time.Now(), c.cpu(), "pgquorum backup --wait")
			c.run(prepare)
			row(step[0], ours, c.measure(time.Now(), c.cpu(), pgBackRest+"backup --type=full --start-fast --repo1-retention-full=2"+fast+parallel))
		}
	}) {
		return
	}
	var ours, theirs stepCost
	t.Run("our restore", func(t *testing.T) {
		began := time.Now()
		c := start(t, nil, "PGQUORUM_RESTORE=latest", "PGQUORUM_RESTORE_FROM=file:///backup")
		ours = c.measure(began, 0, "until pg_isready -q -h 127.0.0.1; do sleep 0.2; done; "+ready)
	})
	t.Run("its restore", func(t *testing.T) {
		began := time.Now()
		theirs = start(t, []string{"sleep", "infinity"}).measure(began, 0, "mkdir -p -m 700 $PGDATA && "+pgBackRest+"restore"+parallel+
			` && { pg_ctl -s -w -t 3600 -l /tmp/log -o "-c hot_standby=off -c ssl=off" start || ! cat /tmp/log; } && until [ "$(psql -XAtc 'SELECT pg_is_in_recovery()')" = f ]; do test -e $PGDATA/postmaster.pid || { cat /tmp/log; exit 1; }; sleep 0.2; done`)
	})
	row("Restore, until it accepts writes", ours, theirs)
	t.Log("\n" + table)
}

// stepCost is in seconds. The CPU time is that of a whole container, with its server and its load.
type stepCost struct{ wall, cpu float64 }

type meteredContainer struct {
	t *testing.T
	docker.Container
}

func (c meteredContainer) run(line string) string {
	c.t.Helper()
	res, err := docker.Command(harness.Deadline(c.t, time.Hour), "exec", "-u", "postgres", c.ID, "bash", "-c", line)
	if err != nil {
		c.t.Fatalf("%v: %s", err, res.Stdout)
	}
	return strings.TrimSpace(res.Stdout)
}

func (c meteredContainer) cpu() float64 {
	ns, err := strconv.ParseFloat(c.run(`cd /sys/fs/cgroup; cat cpuacct/cpuacct.usage 2>/dev/null || sed -n 's/^usage_usec \(.*\)/\1000/p' cpu.stat`), 64)
	if err != nil {
		c.t.Fatal(err)
	}
	return ns / 1e9
}

func (c meteredContainer) measure(began time.Time, cpuBefore float64, line string) stepCost {
	c.run(line)
	return stepCost{time.Since(began).Seconds(), c.cpu() - cpuBefore}
}
