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

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/stats"
)

const (
	pgBackRestImage = "pgq-pgbackrest"
	pgBackRest      = "pgbackrest --stanza=s --pg1-path=$PGDATA --repo1-path=/backup/theirs --log-level-file=off "
	fastestZstd     = " --compress-type=zst --compress-level=1"
	allCPUs         = " --process-max=$(nproc)"

	ourBackup   = "pgquorum backup --wait"
	theirBackup = pgBackRest + "backup --type=full --start-fast --repo1-retention-full=1" + fastestZstd + allCPUs

	awaitArchive = "until pgquorum status | tr -s ' \n' ' ' | grep -q ' 0 s behind'; do sleep 1; done"
	// awaitWrite ends both restores.
	awaitWrite = "until psql -Xqc 'CREATE TABLE restored ()' 2>/dev/null; do sleep 0.1; done"
)

// TestBenchPgBackRest has both tools back up the same server of PGQ_BENCH_SIZE_MB under a steady load, and restore it. Both use
// zstd's fastest level, all CPUs and the same directory. PGQ_BENCH_PART=restore leaves out the backups under load.
func TestBenchPgBackRest(t *testing.T) {
	harness.BashIn(t, "e2e/origins", nil, "docker build -q -t "+pgBackRestImage+" - <<E\nFROM "+harness.OfficialImage(t, "18")+
		"\nRUN apt-get update -qq -o Acquire::Check-Valid-Until=false && apt-get install -y -qq --no-install-recommends pgbackrest"+
		"\nCOPY --from="+harness.Image()+" /usr/local/bin/pgquorum /usr/local/bin/\nENTRYPOINT [\"pgquorum\", \"run\"]\nE")
	b := &backupTools{share: t.TempDir(), table: "||Ours|pgBackRest|Ratio|Our CPU time|Its CPU time|\n|---|---|---|---|---|---|\n"}
	if err := os.Chmod(b.share, 0o777); err != nil {
		t.Fatal(err)
	}
	backedUp := t.Run("backup", func(t *testing.T) {
		c := b.startFilled(t)
		if os.Getenv("PGQ_BENCH_PART") != "restore" {
			b.compareBackups(c)
		}
		storeEqualBackups(c)
	})
	if backedUp {
		b.compareRestores(t)
		t.Log("\n" + b.table)
	}
}

// backupTools compares pgquorum with pgBackRest.
type backupTools struct {
	share string // has the backups of both
	table string
}

func (b *backupTools) addRow(name string, ours, theirs stepCost) {
	b.table += fmt.Sprintf("|%s|%.1f s|%.1f s|%.2f|%.1f s|%.1f s|\n", name, ours.wall, theirs.wall, ours.wall/theirs.wall, ours.cpu, theirs.cpu)
}

func (b *backupTools) start(t *testing.T, args []string, env ...string) meteredContainer {
	return meteredContainer{t, harness.StartContainer(t, docker.Options{Image: pgBackRestImage, Args: args,
		Flags: []string{"-h", "pg1", "--shm-size", "256m", "-v", harness.NewVolume(t) + ":/var/lib/postgresql", "-v", b.share + ":/backup"},
		Env:   append(env, "POSTGRES_PASSWORD="+harness.Password, "PGQUORUM_PEERS=pg1", "PGQUORUM_SECRET="+rand.Text()+rand.Text())})}
}

// startFilled starts a server whose WAL both tools archive.
func (b *backupTools) startFilled(t *testing.T) meteredContainer {
	const mbPerScale = 15
	scale := max(1, harness.EnvInt(t, "PGQ_BENCH_SIZE_MB", unlessShort(1000, 10))/mbPerScale)
	archiveCommand := "archive_command=test ! -e /tmp/filled || " + pgBackRest + "archive-push %p" + fastestZstd
	c := b.start(t, []string{"postgres", "-c", "archive_mode=on", "-c", archiveCommand}, "PGQUORUM_BACKUP=file:///backup", "PGQUORUM_BACKUP_TRIAL=no")
	c.run("until pgquorum health --ready; do sleep 0.2; done; " + ourBackup)
	c.run(fmt.Sprintf("pgbench -q -i -I dtGvp -s %d && psql -Xqc CHECKPOINT", scale))
	c.run(awaitArchive + "; " + pgBackRest + "stanza-create && touch /tmp/filled")
	return c
}

func (b *backupTools) compareBackups(c meteredContainer) {
	c.run("setsid sh -c '" + steadyLoad + "' postgres </dev/null >/dev/null 2>&1 & echo $! >/tmp/load")
	for _, step := range [][2]string{{"Backup from disk", evictData}, {"Backup from the page cache", "cat $PGDATA/base/*/[0-9]* >/dev/null"}} {
		prepare := "psql -Xqc CHECKPOINT && " + step[1]
		c.run(prepare)
		ours := c.measure(time.Now(), c.cpu(), ourBackup)
		c.run(prepare)
		b.addRow(step[0], ours, c.measure(time.Now(), c.cpu(), theirBackup))
	}
	c.run("kill -- -$(cat /tmp/load)")
}

// storeEqualBackups leaves both tools the same work for a restore: a backup of the idle server, and the WAL of 1,000
// transactions after it. `check` switches the segment, and waits until pgBackRest has it. pgquorum uploads its last WAL
// when it stops.
func storeEqualBackups(c meteredContainer) {
	c.run(theirBackup + " && " + ourBackup + " && pgbench -n -t 1000 && " + pgBackRest + "check")
	if _, err := c.Stop(harness.Deadline(c.t, time.Hour), time.Minute); err != nil {
		c.t.Fatal(err)
	}
}

// compareRestores times each tool from before the start of its container to the first write.
func (b *backupTools) compareRestores(t *testing.T) {
	const theirRestore = "mkdir -p -m 700 $PGDATA && " + pgBackRest + "restore" + allCPUs +
		` && { pg_ctl -s -w -t 3600 -l /tmp/log -o "-c hot_standby=off -c ssl=off" start || ! cat /tmp/log; } && `
	var ours, theirs []stepCost
	restore := func(costs *[]stepCost, line string, args []string, env ...string) func(*testing.T) {
		return func(t *testing.T) {
			unix.Sync() // the last restore's files have been deleted
			began := time.Now()
			c := b.start(t, args, env...)
			cost := c.measure(began, 0, line)
			*costs = append(*costs, cost)
			t.Logf("%.2f s", cost.wall)
			if replayed := c.run("psql -XAtc 'SELECT count(*) FROM pgbench_history'"); replayed != "1000" {
				t.Fatalf("%s of the 1000 transactions after the backup are restored", replayed)
			}
		}
	}
	for round := range harness.Rounds(t, 5) {
		t.Run(fmt.Sprint("our restore ", round), restore(&ours, awaitWrite, []string{"postgres"}, "PGQUORUM_RESTORE=latest", "PGQUORUM_RESTORE_FROM=file:///backup"))
		t.Run(fmt.Sprint("its restore ", round), restore(&theirs, theirRestore+awaitWrite, []string{"sleep", "infinity"}))
	}
	b.addRow("Restore, until it accepts writes", medianCost(ours), medianCost(theirs))
}

func medianCost(costs []stepCost) stepCost {
	var wall, cpu []float64
	for _, c := range costs {
		wall, cpu = append(wall, c.wall), append(cpu, c.cpu)
	}
	return stepCost{stats.Median(wall), stats.Median(cpu)}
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
