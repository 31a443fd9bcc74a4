// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/proc"
)

func TestServerEnv(t *testing.T) {
	got := serverEnv([]string{
		"PGDATA=/d", "PG_MAJOR=18", "PGHOSTADDR=1", "PGHOST=x", "PGPORT=1", "PGSERVICEFILE=/x", "PGQUORUM_SECRET=s", "POSTGRES_PASSWORD=p",
		"POSTGRES_PASSWORD_FILE=f", "POSTGRES_USER=u", "HOME=/home", "LANG=C",
	}, "/s/service.conf")
	want := "[PGDATA=/d PG_MAJOR=18 POSTGRES_USER=u HOME=/home LANG=C PGSERVICEFILE=/s/service.conf]"
	if fmt.Sprint(got[:6]) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestVerifier(t *testing.T) {
	v := verifier("secret")
	if !strings.HasPrefix(v, "SCRAM-SHA-256$1:") || !verifies(v, "secret") || verifies(v, "Secret") || verifies("md5x", "secret") {
		t.Errorf("verifier %s", v)
	}
}

func TestSecretIsHidden(t *testing.T) {
	s := struct{ P Secret }{"hunter2"}
	for _, text := range []string{fmt.Sprint(s), fmt.Sprintf("%+v %#v %q %s", s, s, s.P, s.P)} {
		if strings.Contains(text, "hunter2") {
			t.Errorf("printed: %s", text)
		}
	}
}

func TestTail(t *testing.T) {
	l := &tail{out: io.Discard}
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
		t.Errorf("answers to clients drive the reason out: %q", last)
	}
	words := []string{"ERROR: replicas are not supported on community and require"}
	if (Exit{Tail: words}).ReplicasRefused() {
		t.Error("any client can make a standby copy its data anew")
	}
	if !(Exit{Tail: words, MayRefuse: true}).ReplicasRefused() {
		t.Error("paradedb was not recognised")
	}
}

// What a user is told of a failed init is the error, not what initdb says each time.
func TestInitOutput(t *testing.T) {
	const running, script = "/usr/local/bin/docker-ensure-initdb.sh: running ", "/docker-entrypoint-initdb.d/10_app"
	hints := []string{`initdb: warning: enabling "trust" authentication`, "initdb: hint: You can change this by editing pg_hba.conf", ""}
	for _, tt := range []struct {
		name, script string
		said         []string
		want         string
	}{
		{"statement", script + ".sql", []string{"psql:" + script + ".sql:2: NOTICE:  fine", "psql:" + script + ".sql:7: ERROR:  no such option", "LINE 7: create", "       ^"},
			"psql:" + script + ".sql:7: ERROR:  no such option; LINE 7: create"},
		{"shell", script + ".sh", []string{"cp: cannot stat '/seed': No such file or directory"}, script + ".sh: cp: cannot stat '/seed': No such file or directory"},
		{"silent script", script + ".sh", nil, script + ".sh"},
		{"before any script", "", []string{"Error: no password is given.", "  Set it.", "", "  Or do not.", "  Good luck."}, "Error: no password is given.; Set it.; Or do not."},
	} {
		var o initOutput
		for _, line := range hints {
			o.stderr(line)
		}
		o.stdout("running bootstrap script ... ok")
		if tt.script != "" {
			o.stdout(running + tt.script)
		}
		for _, line := range tt.said {
			o.stderr(line)
		}
		if got := o.reason(); got != tt.want {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}

// TestLastSaid: what Postgres says when a standby ends, as 18 writes it, comes down to the cause.
func TestLastSaid(t *testing.T) {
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
		{"PANIC:  x", []string{at + "PANIC:  x", "2026-12-17 08:00:00.000 UTC [31] DETAIL:  a stranger's words"}},
		{"PANIC:  could not write to file", []string{at + "PANIC:  could not write to file", at + "FATAL:  terminating connection due to unexpected postmaster exit"}},
		{"FATAL:  terminating connection", []string{at + "FATAL:  terminating connection", at + "LOG:  y"}},
		{"LOG:  y", []string{"LOG:  x", "LOG:  y"}},
		{"no output", nil},
	} {
		if got := lastSaid(c.lines); got != c.want {
			t.Errorf("got %s\nwant %s", got, c.want)
		}
	}
}

// TestKilledSaysNothing: the last line before a kill is about something else, often a client's statement. Everybody who reaches
// the port for health checks reads why Postgres ended.
func TestKilledSaysNothing(t *testing.T) {
	const at = "2026-12-17 08:00:00.000 UTC [30] "
	quoted := []string{at + "ERROR:  duplicate key value", at + "STATEMENT:  INSERT INTO cards VALUES ('4111')"}
	for want, e := range map[string]Exit{
		"postgres ended (killed by signal 9 (killed))":             {Status: proc.Exit{Signal: syscall.SIGKILL}, Tail: quoted},
		"postgres ended (killed by signal 6 (aborted)): PANIC:  x": {Status: proc.Exit{Signal: syscall.SIGABRT}, Tail: append(quoted, at+"PANIC:  x")},
		"postgres ended (exit code 2): postgres: no file":          {Status: proc.Exit{Code: 2}, Tail: []string{"postgres: no file"}},
		"postgres cannot replay a record of pg_search: FATAL:  no (replaying the WAL record at 0/24CCC48 for pg_search/INIT_INDEX: )": {
			Status: proc.Exit{Code: 1}, Tail: []string{at + "FATAL:  no", at + "CONTEXT:  WAL redo at 0/24CCC48 for pg_search/INIT_INDEX: ", at + "LOG:  y"},
		},
	} {
		if got := e.Error(); got != want {
			t.Errorf("got %s\nwant %s", got, want)
		}
	}
}

// TestStrangersAreNoReason: what Postgres tells clients that it turns away is never why it ended, and strangers choose the words.
func TestStrangersAreNoReason(t *testing.T) {
	const at = "2026-12-17 08:00:00.000 UTC [30] "
	end := &tail{out: io.Discard}
	for _, said := range []string{
		"PANIC:  could not write to file", `FATAL:  password authentication failed for user "bob"`, `FATAL:  role "is needed: call 555" does not exist`,
		`FATAL:  no pg_hba.conf entry for host "192.0.2.1", user "x", database "y", no encryption`, "FATAL:  canceling authentication due to timeout",
		`FATAL:  pg_hba.conf rejects connection for host "192.0.2.1"`, `FATAL:  database "shop" does not exist`, "FATAL:  sorry, too many clients already",
	} {
		fmt.Fprintln(end, at+said)
	}
	if got := lastSaid(end.lines()); got != "PANIC:  could not write to file" {
		t.Errorf("postgres ended, it is said, because of %s", got)
	}
}

// TestLocalRoleHasAPassword: a cluster that was made by a user with a name may go on under one without (--user 1234), for whom
// Postgres knows no peer.
func TestLocalRoleHasAPassword(t *testing.T) {
	p := &Postgres{opt: Options{OSUser: "postgres"}}
	p.SetCredentials(Credentials{Local: "local"})
	_, rest, _ := strings.Cut(p.localRole(), " PASSWORD '")
	if stored, _, _ := strings.Cut(rest, "'"); !verifies(stored, "local") {
		t.Errorf("our role cannot log in by password:\n%s", p.localRole())
	}
}

// TestOutside: a server that a member did not start is known by its command line, and only if that was written whole.
func TestOutside(t *testing.T) {
	dir := t.TempDir()
	p := &Postgres{opt: Options{DataDir: dir, StateDir: "/my/state"}}
	bin := `/usr/lib/postgresql/18/bin/postgres "`
	own := bin + strings.Join(p.fileArgs(), `" "`) + "\"\n"
	for line, want := range map[string]bool{
		"": false, own: false, bin[:len(bin)-2] + "\n": true, bin + "-c\" \"config_file=/etc/pgquorum/postgresql.conf\"\n": true, bin: false,
	} {
		if err := os.WriteFile(p.dataFile(startNote), []byte(line), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := p.ranOutside(); err != nil || got != want {
			t.Errorf("%q: %v, %v", line, got, err)
		}
	}
}

// TestNoStartBesideAnotherServer: that is known from the files alone, so also after a restart of this node.
func TestNoStartBesideAnotherServer(t *testing.T) {
	p := &Postgres{opt: Options{DataDir: t.TempDir(), StateDir: "/my/state"}}
	own, other := `postgres "`+strings.Join(p.fileArgs(), `" "`)+"\"\n", "postgres\n"
	for _, c := range []struct {
		note, pid string
		alone     bool
	}{{other, "", true}, {own, "7\n", true}, {other, "-7\n", true}, {other, "1\n", false}} {
		err := os.WriteFile(p.dataFile(startNote), []byte(c.note), 0o600)
		if err == nil && c.pid != "" {
			err = os.WriteFile(p.dataFile("postmaster.pid"), []byte(c.pid), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := p.alone(); (err == nil) != c.alone {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

// WAL is worth a word when nobody takes it and there is much of it, for this disk.
func TestHoard(t *testing.T) {
	const gb, slot, ours = 1 << 30, "reports", "pgq_0123456789abcdef"
	for _, c := range []struct {
		slot, kept, archive string
		free                uint64
		want                string
	}{
		{slot, "1073741824", "0", 900 * gb, "1024 MB of WAL are kept for the replication slot reports, and nobody reads from it"},
		{slot, "104857600", "0", gb / 2, "100 MB"},
		{slot, "104857600", "0", 9 * gb, ""},
		{slot, "", "0", gb, ""},
		{ours, "1073741824", "0", gb, ""},
		{slot, "0", "67108864", 900 * gb, "64 MB of WAL wait for the archive"},
		{slot, "0", "33554432", gb, ""},
	} {
		if got := hoard([][]row{{{c.slot, c.kept}}, {{c.archive}}}, c.free); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
