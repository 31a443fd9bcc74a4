// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"fmt"
	"io"
	"testing"
)

func TestTail(t *testing.T) {
	l := &logTail{out: io.Discard}
	for i := range 30 {
		fmt.Fprintf(l, "line %d\nha", i)
		fmt.Fprint(l, "lf ")
	}
	got := l.lines()
	if len(got) != tailLines || got[tailLines-1] != "half line 29" {
		t.Errorf("kept %q", got)
	}
	for range 2 * tailLines {
		fmt.Fprintln(l, "12:00 [7] FATAL:  the database system is shutting down")
	}
	if last := l.lines(); last[len(last)-1] != got[tailLines-1] {
		t.Errorf("login rejections displace the exit reason: %q", last)
	}
	words := []string{"ERROR: replicas are not supported on community and require"}
	if (Exit{Tail: words}).ReplicasRefused() {
		t.Error("any client can make a standby re-clone")
	}
	if !(Exit{Tail: words, MayRefuse: true}).ReplicasRefused() {
		t.Error("paradedb was not recognised")
	}
}

// TestFatalLogLine: the log of an exiting standby, as 18 writes it, is reduced to the cause.
func TestFatalLogLine(t *testing.T) {
	const at = "2026-12-17 08:00:00.000 UTC [30] "
	for _, c := range []struct {
		want  string
		lines []string
	}{
		{`FATAL:  directory "/ts" does not exist (replaying the WAL record at 0/3033A78 for Tablespace/CREATE: 16384 "/ts")`, []string{
			at + `FATAL:  directory "/ts" does not exist`, at + "HINT:  Create this directory for the tablespace before restarting the server.",
			at + `CONTEXT:  WAL redo at 0/3033A78 for Tablespace/CREATE: 16384 "/ts"`, at + "LOG:  startup process (PID 30) exited with exit code 1",
			at + "FATAL:  terminating walreceiver process due to administrator command", at + "LOG:  database system is shut down",
		}},
		{"FATAL:  x", []string{at + "FATAL:  x", at + "LOG:  y"}},
		{`FATAL:  syntax error in file "/mine/postgresql.conf" line 890, near token "megabyte"`, []string{
			at + `LOG:  syntax error in file "/mine/postgresql.conf" line 890, near token "megabyte"`, at + `FATAL:  configuration file "/ours/postgresql.conf" contains errors`,
		}},
		{"FATAL:  recovery aborted because of insufficient parameter settings (max_connections = 200 is a lower setting than on the primary server, where its value was 300)", []string{
			at + "FATAL:  recovery aborted because of insufficient parameter settings",
			at + "DETAIL:  max_connections = 200 is a lower setting than on the primary server, where its value was 300.", at + "HINT:  You can restart the server",
		}},
		{"PANIC:  x", []string{at + "PANIC:  x", "2026-12-17 08:00:00.000 UTC [31] DETAIL:  another process's detail"}},
		{"PANIC:  could not write to file", []string{at + "PANIC:  could not write to file", at + "FATAL:  terminating connection due to unexpected postmaster exit"}},
		{"FATAL:  terminating connection", []string{at + "FATAL:  terminating connection", at + "LOG:  y"}},
		{"LOG:  y", []string{"LOG:  x", "LOG:  y"}},
		{"no output", nil},
	} {
		if got := fatalLogLine(c.lines); got != c.want {
			t.Errorf("got %s\nwant %s", got, c.want)
		}
	}
}

// TestLoginRejectionIsNoExitReason: a rejected login is never the reason for an exit, and unauthenticated clients
// choose its content.
func TestLoginRejectionIsNoExitReason(t *testing.T) {
	const at = "2026-12-17 08:00:00.000 UTC [30] "
	end := &logTail{out: io.Discard}
	for _, line := range []string{
		"PANIC:  could not write to file", `FATAL:  password authentication failed for user "bob"`, `FATAL:  role "is needed: call 555" does not exist`,
		`FATAL:  no pg_hba.conf entry for host "192.0.2.1", user "x", database "y", no encryption`, "FATAL:  canceling authentication due to timeout",
		`FATAL:  pg_hba.conf rejects connection for host "192.0.2.1"`, `FATAL:  database "shop" does not exist`, "FATAL:  sorry, too many clients already",
	} {
		fmt.Fprintln(end, at+line)
	}
	if got := fatalLogLine(end.lines()); got != "PANIC:  could not write to file" {
		t.Errorf("got exit reason %s", got)
	}
}

// TestCancelledWaitsInTheLog: the message counts in the language of the log, and not when a client only quotes it.
func TestCancelledWaitsInTheLog(t *testing.T) {
	const german = "storniere das Warten auf synchrone Replikation"
	l := &logTail{out: io.Discard, cancelMessages: []string{waitCancelled, german}}
	for _, c := range []struct {
		line string
		n    int
		by   string
	}{
		{"2026-12-23 17:05:12.345 UTC [77] WARNING:  " + waitCancelled, 1, "77"},
		{"2026-12-23 17:05:12.345 UTC [78-3] shop@shop WARNUNG:  " + german, 2, "78"},
		{"WARNING:  " + waitCancelled, 3, ""},
		{"2026-12-23 17:05:12.345 UTC [79] LOG:  statement: select 'WARNING:  " + waitCancelled, 3, ""},
		{"2026-12-23 17:05:12.345 UTC [79] WARNING:  " + waitCancelled + ", they say", 3, ""},
	} {
		if _, err := l.Write([]byte(c.line + "\n")); err != nil || l.cancelled != c.n || l.cancelledBy != c.by {
			t.Errorf("after %q: %d, by %q", c.line, l.cancelled, l.cancelledBy)
		}
	}
}
