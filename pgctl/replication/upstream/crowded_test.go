// SPDX-License-Identifier: Apache-2.0

package upstream

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// A shell plays the postmaster, and dies of its first signal.
func TestCrowdedStandbyIsNotReloaded(t *testing.T) {
	if _, err := os.Stat("/proc/thread-self/children"); err != nil {
		needs.Missing(t, "the kernel lists no children: %v", err)
	}
	for children, want := range map[int]syscall.Signal{2: syscall.SIGHUP, crowdedChildren: syscall.SIGTERM} {
		script := fmt.Sprintf("for i in $(seq %d); do sleep 600 & done; echo; wait", children)
		shell := exec.Command("env", "--default-signal=HUP", "sh", "-c", script)
		shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		started, err := shell.StdoutPipe()
		if err == nil {
			err = shell.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		if _, err = started.Read(make([]byte, 1)); err == nil {
			f, _ := testFile(t)
			err = Set(f, shell.Process.Pid, Target{Addr: "127.0.0.1", Port: 5432, AppName: "pg2.00.e2", NoSlotSync: true})
		}
		_ = syscall.Kill(-shell.Process.Pid, syscall.SIGTERM)
		_ = shell.Wait()
		if got := shell.ProcessState.String(); err != nil || got != "signal: "+want.String() {
			t.Errorf("%d children: %s, want %s; error: %v", children, got, want, err)
		}
	}
}
