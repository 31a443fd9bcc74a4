// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"strings"
	"syscall"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/proc"
)

func TestKilledForMemory(t *testing.T) {
	crashed := func(signal string) Exit {
		return Exit{Status: proc.Exit{Code: 1}, Tail: []string{
			"[31] LOG:  client backend (PID 90) was terminated by signal " + signal, `[31] LOG:  shutting down because "restart_after_crash" is off`,
		}}
	}
	for name, c := range map[string]struct {
		exit Exit
		want bool
	}{
		"a backend is killed":      {crashed("9: Killed"), true},
		"the postmaster is killed": {Exit{Status: proc.Exit{Signal: syscall.SIGKILL}}, true},
		"the log is in a file":     {Exit{Status: proc.Exit{Code: 1}}, true},
		"a backend segfaults":      {crashed("11: Segmentation fault"), false},
		"the postmaster segfaults": {Exit{Status: proc.Exit{Signal: syscall.SIGSEGV}}, false},
		"pg_ctl stop":              {Exit{}, false},
	} {
		if c.exit.OutOfMemory = c.exit.killedForMemory(); c.exit.OutOfMemory != c.want || strings.Contains(c.exit.Error(), "out of memory") != c.want {
			t.Errorf("%s: %v", name, c.exit)
		}
	}
}
