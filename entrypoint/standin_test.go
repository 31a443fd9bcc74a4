// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/proc"
)

// standInServer is the command, in the script of a fakeImage, of a server that loses no signal. It is this test binary
// under the name postgres. A shell will not do: bash loses about one signal in 2,000 on a busy machine.
const standInServer = `"$DIR/server/postgres"`

func linkStandInServer(t *testing.T, dir string) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(dir, "server"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(self, filepath.Join(dir, "server", "postgres")); err != nil {
		t.Fatal(err)
	}
}

// runStandInServer prints "up", and then the name of each signal, until one of them stops it.
func runStandInServer() (exitCode int) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT, syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2)
	fmt.Println("up")
	for {
		sig := (<-signals).(syscall.Signal)
		fmt.Println(unix.SignalName(sig))
		if proc.IsStop(sig) {
			return standInExitCode(sig)
		}
	}
}

// standInExitCode differs from the codes of a crash, and of a process that the signal has killed.
func standInExitCode(sig syscall.Signal) int { return 10 + int(sig) }
