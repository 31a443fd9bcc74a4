// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// officialFunctions are the functions by which the official entrypoint is known.
const officialFunctions = "docker_init_database_dir() { :; }\ndocker_process_init_files() { :; }\ndocker_temp_server_start() { :; }\n" +
	"_is_sourced() { false; }\nif ! _is_sourced; then :; fi\n"

// fakeImage makes an entrypoint of an image in a directory of its own: a script, with a program called postgres.
func fakeImage(t *testing.T, script string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	text := "#!/bin/bash\n" + officialFunctions + script
	if err := os.WriteFile(filepath.Join(dir, "docker-entrypoint.sh"), []byte(text), 0o755); err != nil {
		t.Fatal(err)
	}
	bash, err := exec.LookPath("bash")
	if err != nil {
		needs.Missing(t, "no bash here")
	}
	for _, name := range []string{"postgres", "gosu"} {
		if err := os.Symlink(bash, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	linkStandInServer(t, dir)
	return dir
}

// runProgram is "pgquorum run ARGS" in a process of its own.
func runProgram(t *testing.T, dir string, args ...string) (cmd *exec.Cmd, stderr *bytes.Buffer) {
	t.Helper()
	cmd = exec.Command("/proc/self/exe", append([]string{"run"}, args...)...)
	cmd.Env = []string{asProgram, "PATH=" + dir + ":" + os.Getenv("PATH"), "PGDATA=" + filepath.Join(dir, "data"), "DIR=" + dir}
	stderr = &bytes.Buffer{}
	cmd.Stderr = stderr
	cmd.WaitDelay = 5 * time.Second
	return cmd, stderr
}

// startAndRead starts a program and reads its first line of output.
func startAndRead(t *testing.T, cmd *exec.Cmd) (line string) {
	t.Helper()
	line, _ = startAndFollow(t, cmd)
	return line
}

// startAndFollow is startAndRead for a program whose later lines matter too.
func startAndFollow(t *testing.T, cmd *exec.Cmd) (first string, nextLine func() string) {
	t.Helper()
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewReader(out)
	nextLine = func() string {
		t.Helper()
		if err := out.(*os.File).SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		line, err := lines.ReadString('\n')
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(line)
	}
	return nextLine(), nextLine
}

func exitCode(cmd *exec.Cmd) int {
	_ = cmd.Wait()
	return cmd.ProcessState.ExitCode()
}

func TestSinglePassesThrough(t *testing.T) {
	dir := fakeImage(t, `echo "out $0 $*"; echo err >&2; exit ${CODE:-0}`)
	for _, want := range []string{"0", "3", "127"} {
		cmd, stderr := runProgram(t, dir, "-c", "a b=c")
		cmd.Env = append(cmd.Env, "CODE="+want)
		out, _ := cmd.Output()
		if got := cmd.ProcessState.ExitCode(); got != map[string]int{"0": 0, "3": 3, "127": 127}[want] {
			t.Errorf("exit code %d, want %s", got, want)
		}
		if string(out) != "out "+dir+"/docker-entrypoint.sh -c a b=c\n" || stderr.String() != "err\n" {
			t.Errorf("got %q, %q", out, stderr)
		}
	}
	cmd, _ := runProgram(t, dir)
	if out, err := cmd.Output(); err != nil || !strings.HasSuffix(string(out), "docker-entrypoint.sh postgres\n") {
		t.Errorf("no arguments: got %q, %v", out, err)
	}
}

func TestForeignCommandReplacesUs(t *testing.T) {
	dir := fakeImage(t, `echo $$ "$@"`)
	cmd, stderr := runProgram(t, dir, "psql", "--help")
	cmd.Env = append(cmd.Env, "PGQUORUM_PEERS=x,y", "PGQUORUM_NONSENSE=1")
	line := startAndRead(t, cmd)
	pid := cmd.Process.Pid
	if got := exitCode(cmd); got != 0 || line != strings.Join([]string{itoa(pid), "psql", "--help"}, " ") || stderr.Len() > 0 {
		t.Errorf("got %d %q %q", got, line, stderr)
	}
	cmd, stderr = runProgram(t, t.TempDir(), "psql")
	cmd.Env = append(cmd.Env, "PATH=/nowhere")
	cmd.Env[1] = "PATH=/nowhere"
	if _ = cmd.Run(); cmd.ProcessState.ExitCode() != exitNotFound || !strings.Contains(stderr.String(), "pgquorum: run psql: ") {
		t.Errorf("got %v %q", cmd.ProcessState, stderr)
	}
}

// TestSingleRelaysSignalsToTheServer awaits each signal before it sends the next, because the kernel merges pending ones.
func TestSingleRelaysSignalsToTheServer(t *testing.T) {
	dir := fakeImage(t, "exec "+standInServer)
	others := slices.Repeat([]syscall.Signal{syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2}, 10)
	for _, stop := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT} {
		cmd, stderr := runProgram(t, dir)
		_, nextLine := startAndFollow(t, cmd)
		for _, sig := range append(others, stop) {
			if err := cmd.Process.Signal(sig); err != nil {
				t.Fatal(err)
			}
			if got := nextLine(); got != unix.SignalName(sig) {
				t.Fatalf("sent %s, and the server got %s", unix.SignalName(sig), got)
			}
		}
		if got, want := exitCode(cmd), standInExitCode(stop); got != want || stderr.Len() > 0 {
			t.Errorf("%v: got %d, want %d; %q", stop, got, want, stderr)
		}
	}
}

func TestSingleDropsWhatKillsInitialisation(t *testing.T) {
	dir := fakeImage(t, `echo up; read line; exit 4`)
	cmd, stderr := runProgram(t, dir)
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	startAndRead(t, cmd)
	for _, sig := range []syscall.Signal{
		syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGPIPE, syscall.SIGABRT, syscall.SIGALRM, syscall.SIGTRAP, syscall.SIGSEGV,
	} {
		_ = cmd.Process.Signal(sig)
	}
	_, _ = in.Write([]byte("go\n"))
	if got := exitCode(cmd); got != 4 {
		t.Errorf("got %d: %s", got, stderr)
	}
}

// TestSignalsDuringExitKeepTheExitCode: Go's runtime exits with 2 on a SIGABRT that is no longer caught.
func TestSignalsDuringExitKeepTheExitCode(t *testing.T) {
	dir := fakeImage(t, `echo up; read line; exit 4`)
	for range 10 {
		cmd, stderr := runProgram(t, dir)
		in, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		startAndRead(t, cmd)
		var sender sync.WaitGroup
		sender.Go(func() {
			for cmd.Process.Signal(syscall.SIGABRT) == nil {
				runtime.Gosched()
			}
		})
		_, _ = in.Write([]byte("go\n"))
		got := exitCode(cmd)
		sender.Wait()
		if got != 4 {
			t.Fatalf("got %d: %.200s", got, stderr)
		}
	}
}

// TestStopDuringInitialisation: bash as PID 1 would ignore the signal until the grace period is over. The server that
// the script has started for itself lives in a session of its own, as pg_ctl's does, and is stopped cleanly.
func TestStopDuringInitialisation(t *testing.T) {
	dir := fakeImage(t, `setsid -f `+standInServer+` >$DIR/log
	until [ -s $DIR/log ]; do sleep 0.01; done; echo up; sleep 3600`)
	for sig, want := range map[syscall.Signal]int{syscall.SIGINT: 130, syscall.SIGTERM: 143} {
		cmd, stderr := runProgram(t, dir)
		startAndRead(t, cmd)
		_ = cmd.Process.Signal(sig)
		got := exitCode(cmd)
		text, err := os.ReadFile(filepath.Join(dir, "log"))
		if got != want || err != nil || string(text) != "up\nSIGINT\n" || !strings.Contains(stderr.String(), "may be incomplete") {
			t.Errorf("%v: got %d, want %d; %q %v %q", sig, got, want, text, err, stderr)
		}
	}
}

func TestSecondContainerWaitsForTheFirst(t *testing.T) {
	dir := fakeImage(t, "exec "+standInServer)
	first, _ := runProgram(t, dir)
	startAndRead(t, first)
	second, _ := runProgram(t, dir)
	pipe, err := os.CreateTemp(dir, "stderr")
	if err != nil {
		t.Fatal(err)
	}
	second.Stderr = pipe
	out, err := second.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := second.Start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the second reports that it waits", func() bool {
		text, _ := os.ReadFile(pipe.Name())
		return strings.Contains(string(text), "is in use by another container; waiting")
	})
	_ = first.Process.Signal(syscall.SIGINT)
	if got := exitCode(first); got != standInExitCode(syscall.SIGINT) {
		t.Errorf("first: %d", got)
	}
	if line, err := bufio.NewReader(out).ReadString('\n'); err != nil || line != "up\n" {
		t.Errorf("second: %q, %v", line, err)
	}
	_ = second.Process.Signal(syscall.SIGINT)
	if got := exitCode(second); got != standInExitCode(syscall.SIGINT) {
		t.Errorf("second: %d", got)
	}
}

// A volume that was a member's loses the slots of the other members when it becomes a standalone server, and nothing
// else.
func TestSingleDropsMemberSlots(t *testing.T) {
	dir := fakeImage(t, `ls "$PGDATA/pg_replslot"`)
	for _, slot := range []string{"pgq_0123456789abcdef", "pgq_fedcba9876543210", "pgq_of_a_user", "debezium"} {
		if err := os.MkdirAll(filepath.Join(dir, "data", "pg_replslot", slot, "state"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	start := func() (out, stderr string) {
		t.Helper()
		cmd, errs := runProgram(t, dir)
		text, err := cmd.Output()
		if err != nil {
			t.Fatal(err, errs)
		}
		return strings.Join(strings.Fields(string(text)), " "), errs.String()
	}
	if out, logged := start(); strings.Count(out, "pgq_") != 3 || logged != "" {
		t.Errorf("never a member: %s, %s", out, logged)
	}
	if err := os.Mkdir(filepath.Join(dir, "pgquorum"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "pgquorum", lockFile), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, logged := start(); out != "debezium pgq_of_a_user" || !strings.Contains(logged, "2 replication slots") {
		t.Errorf("once a member: %s, %s", out, logged)
	}
	if out, logged := start(); out != "debezium pgq_of_a_user" || logged != "" {
		t.Errorf("the next start: %s, %s", out, logged)
	}
	if err := os.WriteFile(filepath.Join(dir, "data", "standby.signal"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, logged := start(); !strings.Contains(logged, "was a standby's") {
		t.Errorf("with the data of a standby: %s", logged)
	}
}

// A directory that a rewind has left half done looks like a good one to Postgres, and is not.
func TestSingleRefusesInterruptedRewind(t *testing.T) {
	dir := fakeImage(t, `echo served`)
	for name, text := range map[string]string{"data/PG_VERSION": "17\n", "pgquorum/" + lockFile: ""} {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for plan, starts := range map[string]bool{
		`{"kind":"rewind","step":"recover"}`:                 true,
		`{"kind":"rewind","step":"rewind","garbage":true}`:   false,
		`{"kind":"clone","step":"backup","garbage":true}`:    false,
		`{"kind":"clone","step":"backup"}`:                   true,
		`{"kind":"clone","step":"swap"}`:                     false, // the data directory may be away
		`{"kind":"clone","step":"swapped","old":"/x.old-1"}`: true,
		`{"kind":`: false,
	} {
		if err := os.WriteFile(filepath.Join(dir, "pgquorum", "plan.json"), []byte(plan), 0o600); err != nil {
			t.Fatal(err)
		}
		cmd, errs := runProgram(t, dir)
		out, err := cmd.Output()
		if (err == nil) != starts || strings.Contains(string(out), "served") != starts || !starts && !strings.Contains(errs.String(), "plan.json") {
			t.Errorf("%s: %s, %v, %s", plan, out, err, errs)
		}
	}
}

// TestRemoveStalePIDFiles: a killed server's pid file is removed if its PID is free or reused, unless it may belong to another
// container.
func TestRemoveStalePIDFiles(t *testing.T) {
	path := filepath.Join(t.TempDir(), "postmaster.pid")
	for text, stays := range map[string]bool{
		fmt.Sprintf("%d\n/var/lib/postgresql\n", os.Getpid()): false,
		"4194999\n/var/lib/postgresql\n":                      false, // free
		"1\n/var/lib/postgresql\n":                            true,
		"0\n":                                                 true,
		"nothing":                                             true,
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if removeStalePIDFiles(path, path+".none"); fsinfo.HasEntry(path) != stays {
			t.Errorf("%q: it stays: %v", text, !stays)
		}
	}
}
