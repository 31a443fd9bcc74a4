// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestExecNeverLooksStopped watches the process as runc does. From an arbitrary thread, one exec in five has shown a zombie.
func TestExecNeverLooksStopped(t *testing.T) {
	needs.Declare(t, needs.Native)
	for range 50 {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "run", "sleep", "60")
		cmd.Env = []string{asProgram, "PATH=" + os.Getenv("PATH")}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		for replaced := false; !replaced; {
			stat, err := os.ReadFile("/proc/" + itoa(cmd.Process.Pid) + "/stat")
			if err != nil || strings.Contains(string(stat), ") Z ") {
				t.Fatalf("before its command ran, the process was %.40q (%v)", stat, err)
			}
			replaced = strings.Contains(string(stat), "(sleep)")
		}
		_ = cmd.Process.Kill() // Wait reports that
		_ = cmd.Wait()
	}
}
