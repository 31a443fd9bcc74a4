// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"strings"
	"syscall"
	"testing"

	"github.com/pgquorum/pgquorum/internal/proc"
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

// TestKilledExitQuotesNoLog: the last line before a kill is about something else, often a client's statement. Any
// client of the health check port can read the exit reason.
func TestKilledExitQuotesNoLog(t *testing.T) {
	const at = "2026-12-17 08:00:00.000 UTC [30] "
	quoted := []string{at + "ERROR:  duplicate key value", at + "STATEMENT:  INSERT INTO cards VALUES ('4111')"}
	for want, e := range map[string]Exit{
		"postgres exited (killed by signal 9 (killed))":             {Status: proc.Exit{Signal: syscall.SIGKILL}, Tail: quoted},
		"postgres exited (killed by signal 6 (aborted)): PANIC:  x": {Status: proc.Exit{Signal: syscall.SIGABRT}, Tail: append(quoted, at+"PANIC:  x")},
		"postgres exited (exit code 2): postgres: no file":          {Status: proc.Exit{Code: 2}, Tail: []string{"postgres: no file"}},
		"postgres cannot replay a record of pg_search: FATAL:  no (replaying the WAL record at 0/24CCC48 for pg_search/INIT_INDEX: )": {
			Status: proc.Exit{Code: 1}, Tail: []string{at + "FATAL:  no", at + "CONTEXT:  WAL redo at 0/24CCC48 for pg_search/INIT_INDEX: ", at + "LOG:  y"},
		},
	} {
		if got := e.Error(); got != want {
			t.Errorf("got %s\nwant %s", got, want)
		}
	}
}
