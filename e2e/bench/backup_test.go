// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// TestBenchBackup prints the cost of backups: time and memory for a small database and one of PGQ_BENCH_GB, and commit
// throughput with and without WAL archiving.
func TestBenchBackup(t *testing.T) {
	t.Run("sizes", benchSizes)
	t.Run("archive", benchArchive)
	t.Run("commits", func(t *testing.T) {
		rounds := harness.Rounds(t, 5)
		st := harness.StartS3(t, t.TempDir())
		with := harness.StartIdleCluster(t, harness.Options{Env: st.Env()})
		without := harness.StartIdleCluster(t, harness.Options{})
		with.WaitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") }) // no backup is running then
		s := &comparison{ours: with.ContainerOf(with.PrimaryNode()), theirs: without.ContainerOf(without.PrimaryNode()), cluster: with}
		ctx := harness.Deadline(t, time.Minute)
		hz, err := s.ours.Exec(ctx, "getconf", "CLK_TCK")
		with.Must(err)
		s.hz = hz.Stdout
		for _, c := range []docker.Container{s.ours, s.theirs} {
			_, err := runPGTool(ctx, c, "pgbench", "-i", "-q", "-s", "10")
			with.Must(err)
		}
		for _, clients := range []int{1, 16} {
			got := s.compare(t, clients, rounds, 5*time.Second)
			t.Logf("%d clients\n rounds    with tps without tps ratio min/median/max     busy %%     idle %%\n%s", clients, summary(got))
		}
	})
}

// benchArchive prints how fast a backlog of WAL, which compresses to half, is encrypted and sent to a store 50 ms away.
func benchArchive(t *testing.T) {
	st, ctx := harness.StartS3(t, ""), harness.Deadline(t, 20*time.Minute) // on disk, the simulated store serves one request at a time
	key, _ := age.GenerateX25519Identity()
	c := startOneNodeCluster(st, t, "PGQUORUM_BACKUP_KEY="+key.String(), "PGQUORUM_BACKUP_TRIAL=no")
	if _, err := waitBaseBackups(ctx, st, 1); err != nil {
		t.Fatal(err)
	}
	_, archive := findBackupProcesses(t, c)
	run := func(args ...string) string {
		res, err := docker.Run(ctx, nil, args[0], args[1:]...)
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(res.Stdout)
	}
	sql := func(text string) string { return run("docker", "exec", c.ID, "psql", "-XAtU", "postgres", "-c", text) }
	run("kill", "-STOP", string(archive))
	began := time.Now()
	sql(`SELECT count(pg_logical_emit_message(false, 'bench', x)) FROM generate_series(1, 1000),
		(SELECT string_agg(md5(i::text), '') x FROM generate_series(1, 32768) i) megabyte`)
	last, written := sql("SELECT pg_walfile_name(pg_switch_wal())"), time.Since(began)
	repositories, err := backup.Repositories(ctx, st.Local)
	if err = errors.Join(err, st.Fault("distant", -1)); err != nil {
		t.Fatal(err)
	}
	began = time.Now()
	run("kill", "-CONT", string(archive))
	if err := docker.Wait(ctx, "the last segment", func(ctx context.Context) error {
		_, err := st.Local.Head(ctx, repositories[0].ID+"/wal/"+last+".zst")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	t.Logf("1000 MB of WAL: written at %.0f MB/s, archived at %.0f MB/s; the archive's process at most %d MB",
		1000/written.Seconds(), 1000/time.Since(began).Seconds(), archive.peakRSS(t))
}

// benchSizes backs up and restores a one-node cluster. The data is hexadecimal digits, which compress to half.
func benchSizes(t *testing.T) {
	st := harness.StartS3(t, t.TempDir())
	c := startOneNodeCluster(st, t)
	sizes := []int{100}
	if os.Getenv("PGQ_BENCH_GB") != "" {
		sizes = append(sizes, 1000*harness.EnvInt(t, "PGQ_BENCH_GB", 1))
	}
	for i, mb := range sizes {
		ctx := harness.Deadline(t, time.Hour)
		began := time.Now()
		text := "'x'"
		for k := range 7 {
			text += fmt.Sprintf(" || encode(sha512(int8send(%d * i)), 'hex')", k+1)
		}
		sql := fmt.Sprintf("CREATE TABLE size%d AS SELECT i, %s FROM generate_series(1, %d::bigint) i", mb, text, mb*1000) // a row has 1 kB
		if _, err := runPGTool(ctx, c, "psql", "-c", sql, "-c", "CHECKPOINT"); err != nil {
			t.Fatal(err)
		}
		t.Logf("%d MB written in %s", mb, time.Since(began).Round(time.Second))
		b := measureBaseBackup(ctx, st, t, c, i+2)
		began = time.Now()
		other := startOneNodeCluster(st, t, "PGQUORUM_RESTORE=latest", "PGQUORUM_RESTORE_FROM="+st.Address, "PGQUORUM_BACKUP=")
		restored := time.Since(began)
		own, _ := findBackupProcesses(t, other)
		t.Logf("%d MB of data, %d MB in the bucket: restored in %s, PID 1 at most %d MB", b.Bytes>>20, b.Stored>>20, restored.Round(100*time.Millisecond), own.peakRSS(t))
		if err := other.Kill(ctx); err != nil {
			t.Fatal(err)
		}
	}
}

// StartOneNodeCluster starts a cluster of one node, and waits until it serves.
func startOneNodeCluster(s *harness.S3Store, t *testing.T, env ...string) docker.Container {
	t.Helper()
	all := []string{"POSTGRES_PASSWORD=" + harness.Password, "PGQUORUM_PEERS=pg1", "PGQUORUM_SECRET=" + rand.Text() + rand.Text()}
	for name, value := range s.Env() {
		all = append(all, name+"="+value)
	}
	c := harness.StartContainer(t, docker.Options{Env: append(all, env...), Flags: []string{"-h", "pg1", "--shm-size", "256m", "-v", harness.NewVolume(t) + ":/var/lib/postgresql"}})
	if err := docker.Wait(harness.Deadline(t, 30*time.Minute), "the node to serve", func(ctx context.Context) error {
		if s, err := c.State(ctx); err == nil && !s.Running {
			t.Fatalf("the container exited with code %d", s.ExitCode)
		}
		res, err := c.Exec(ctx, "pgquorum", "health", "--ready")
		if err == nil && res.Code != 0 {
			err = errors.New(res.Stdout + res.Stderr)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return c
}

// measureBaseBackup takes the cluster's nth base backup and prints its cost.
func measureBaseBackup(ctx context.Context, s *harness.S3Store, t *testing.T, c docker.Container, n int) backup.BaseBackup {
	t.Helper()
	if _, err := waitBaseBackups(ctx, s, n-1); err != nil { // the first one starts automatically
		t.Fatal(err)
	}
	own, archive := findBackupProcesses(t, c)
	for _, p := range []pid{own, archive} {
		if err := os.WriteFile(filepath.Join("/proc", string(p), "clear_refs"), []byte("5"), 0); err != nil { // reset VmHWM
			t.Fatal(err)
		}
	}
	_, _, before, err := harness.ReadProcessUsage(string(archive))
	if err != nil {
		t.Fatal(err)
	}
	if res, err := c.Exec(ctx, "pgquorum", "backup"); err != nil || res.Code != 0 {
		t.Fatalf("%v: %s", err, res.Stderr)
	}
	b, err := waitBaseBackups(ctx, s, n)
	if err != nil {
		t.Fatal(err)
	}
	_, _, after, err := harness.ReadProcessUsage(string(archive))
	if err != nil {
		t.Fatal(err)
	}
	list, err := s.Local.List(ctx, "")
	if err != nil {
		t.Fatal(err)
	}
	copied := b.Ended
	for _, o := range list {
		if strings.Contains(o.Key, b.ID+"/backup_manifest") {
			copied = o.Modified
		}
	}
	t.Logf("%d MB of data: copied in %.0f s, complete in %.0f s more; %d MB in the bucket; the archive's process at most %d MB and %.1f s of CPU, PID 1 at most %d MB",
		b.Bytes>>20, copied.Sub(b.Began).Seconds(), b.Ended.Sub(copied).Seconds(), b.Stored>>20, archive.peakRSS(t), float64(after-before)/100, own.peakRSS(t)) // Linux has 100 ticks a second
	return b
}

// waitBaseBackups waits until there are n base backups, and returns the newest.
func waitBaseBackups(ctx context.Context, s *harness.S3Store, n int) (backup.BaseBackup, error) {
	var newest backup.BaseBackup
	err := docker.Wait(ctx, "a base backup", func(ctx context.Context) error {
		lines, err := backup.Repositories(ctx, s.Local)
		if err != nil || len(lines) == 0 {
			return errors.Join(err, errors.New("there is no backup repository yet"))
		}
		list, err := lines[0].BaseBackups(ctx)
		if err == nil && len(list) < n {
			err = fmt.Errorf("there are %d", len(list))
		}
		if err == nil {
			newest = list[len(list)-1]
		}
		return err
	})
	return newest, err
}

type pid string

// findBackupProcesses returns a container's PID 1 and its archiver process.
func findBackupProcesses(t *testing.T, c docker.Container) (own, archive pid) {
	t.Helper()
	ctx := harness.Deadline(t, time.Minute)
	state, err := c.State(ctx)
	if err != nil {
		t.Fatal(err)
	}
	top, err := docker.Command(ctx, "top", c.ID, "-eo", "pid,args")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(top.Stdout) {
		if f := strings.Fields(line); len(f) == 3 && strings.HasSuffix(f[1], "pgquorum") && f[2] == "archive" {
			archive = pid(f[0])
		}
	}
	return pid(strconv.Itoa(state.Pid)), archive
}

// peakRSS is the peak resident memory of a process, in MB.
func (p pid) peakRSS(t *testing.T) int {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("/proc", string(p), "status"))
	_, rest, found := strings.Cut(string(text), "\nVmHWM:")
	var kB int
	if _, scanErr := fmt.Sscan(rest, &kB); err != nil || !found || scanErr != nil {
		t.Fatalf("read the peak of process %s: %v", p, errors.Join(err, scanErr))
	}
	return kB >> 10
}
