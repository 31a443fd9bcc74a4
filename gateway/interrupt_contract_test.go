// SPDX-License-Identifier: Apache-2.0

//go:build contract

package gateway

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// faultLab is a gateway whose nodes both route to one Postgres.
type faultLab struct {
	*failoverLab
	pg *pgtest.Server
}

func newFailing(t *testing.T, lab *pgtest.Lab, prepare ...labOption) faultLab {
	t.Helper()
	f := faultLab{&failoverLab{lab: newSessionLab(t, testTimeout, nil, nil, prepare...), epoch: 1}, startPostgres(t, lab)}
	f.addRole(f.pg, "app")
	f.a.port, f.b.port = f.pg.Port, f.pg.Port
	f.failover()
	return f
}

// backend waits for a session of app that meets a condition, and returns its PID.
func (f faultLab) backend(condition string) (pid int) {
	f.t.Helper()
	c := f.pg.Conn()
	defer c.Close(f.t.Context())
	pgtest.Wait(f.t, "a session with "+condition, 3*testTimeout, func() bool {
		pid, _ = strconv.Atoi(pgtest.Query(f.t, c, "select max(pid) from pg_stat_activity where usename = 'app' and "+condition)[0])
		return pid != 0
	})
	return pid
}

// changeAfter injects a fault while no node serves, and then promotes the other node.
func (f faultLab) changeAfter(fault func()) {
	f.t.Helper()
	f.primary().publish(view.Service{Epoch: f.epoch})
	f.waitPrimary("")
	fault()
	f.failover()
}

// switchover terminates a backend as a fast shutdown does.
func (f faultLab) switchover(pid int) {
	f.t.Helper()
	f.changeAfter(func() {
		if f.pg.One(pgtest.TerminateSQL(f.pg.Lab.Version, pid)) != "t" {
			f.t.Fatal("the backend has not ended")
		}
	})
}

// crash kills a process of Postgres, which then recovers.
func (f faultLab) crash(pid int) {
	f.t.Helper()
	f.changeAfter(func() {
		f.signal(pid, syscall.SIGKILL)
		pgtest.Wait(f.t, "Postgres has noticed", testTimeout, func() bool { return syscall.Kill(pid, 0) != nil })
		pgtest.Wait(f.t, "Postgres has recovered", testTimeout, func() bool {
			c, err := f.pg.Dial(pgtest.User)
			return err == nil && c.Close(f.t.Context()) == nil
		})
	})
}

func (f faultLab) signal(pid int, sig syscall.Signal) {
	f.t.Helper()
	if err := syscall.Kill(pid, sig); err != nil {
		f.t.Fatal(err)
	}
}

// tool starts a Postgres client program against the gateway. wait returns its exit code and output.
func (f faultLab) tool(env, program string, args ...string) (stdin io.WriteCloser, wait func() (int, string)) {
	f.t.Helper()
	cmd := exec.CommandContext(f.t.Context(), filepath.Join(f.pg.Lab.Bin, program), append(args, "-d", "postgres://app:secret@"+f.address+"/postgres?sslmode=disable")...)
	var out bytes.Buffer
	cmd.Env, cmd.Stdout, cmd.Stderr = strings.Fields(env+" LC_ALL=C"), &out, &out
	stdin, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		f.t.Fatal(err)
	}
	return stdin, func() (int, string) {
		_ = stdin.Close()
		_ = cmd.Wait()
		return cmd.ProcessState.ExitCode(), out.String()
	}
}

// TestContractScripts: psql and pg_restore do not continue after a failover has interrupted a statement or transaction
// (PROTOCOL 16.18).
func TestContractScripts(t *testing.T) {
	const (
		sleeps = "wait_event = 'PgSleep'"
		insert = "insert into new select from pg_sleep(60)"
		drop   = "drop table old"
	)
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f := newFailing(t, lab)
		for _, c := range []struct {
			name, env    string
			args         []string
			before, when string
			after        string
			code         int
		}{
			{"a statement", "", nil, insert + ";", sleeps, "", 2},
			{"another name", "PGAPPNAME=migration", nil, insert + ";", sleeps, "", 2},
			{"no name", "PGAPPNAME=", nil, insert + ";", sleeps, "", 2},
			{"a name that is set later", "", nil, "set application_name = migration;" + insert + ";", sleeps, "", 2},
			{"another name, and -c", "PGAPPNAME=migration", []string{"-c", insert}, "", sleeps, "", 2},
			{"a statement in a transaction", "", nil, "begin; select;" + insert + ";", sleeps, "commit;", 2},
			{"a transaction that waits", "", nil, "begin; insert into new select;", "state = 'idle in transaction' and query like 'insert%'", "commit;", 2},
			{"COPY", "", nil, "copy new from stdin;", "state = 'active' and query like 'copy%'", "\\.", 2},
			{"nothing is cut off", "", nil, "select 7;", "state = 'idle' and query = 'select 7;'", "", 0},
		} {
			pgtest.Query(t, f.pg.Conn(), "create table if not exists old (); create table if not exists new ()")
			stdin, wait := f.tool(c.env, "psql", append(c.args, "-X", "-f", "-")...)
			_, _ = io.WriteString(stdin, c.before+"\n")
			f.switchover(f.backend(c.when))
			_, _ = io.WriteString(stdin, strings.TrimPrefix(c.after+"\n", "\n")+drop+";\n")
			code, out := wait()
			if dropped := f.pg.One("select to_regclass('old') is null") == "t"; code != c.code || dropped != (c.code == 0) {
				t.Errorf("%s: psql exits with %d, and has dropped the table: %t\n%s", c.name, code, dropped, out)
			}
		}
		f.restores()
	})
}

// restores interrupts the restore of the first of two tables. pg_restore must not fill the second.
func (f faultLab) restores() {
	f.t.Helper()
	pgtest.Query(f.t, f.pg.Conn(), "create table a as select 1 i; create table b as select 1 i")
	dump := filepath.Join(f.pg.Lab.Dir, "dump")
	_, wait := f.tool("", "pg_dump", "-Fc", "-a", "-t", "a", "-t", "b", "-f", dump)
	if code, out := wait(); code != 0 {
		f.t.Fatal(out)
	}
	locks := f.pg.Conn()
	pgtest.Query(f.t, locks, "truncate a, b")
	pgtest.Query(f.t, locks, "begin; lock a")
	_, wait = f.tool("", "pg_restore", dump)
	f.switchover(f.backend("wait_event_type = 'Lock'"))
	if code, out := wait(); code == 0 || f.pg.One("select count(*) from b") != "0" {
		f.t.Errorf("pg_restore continued, and exits with %d\n%s", code, out)
	}
}

// TestContractCrash: a transaction's first statement is retried only if it cannot have crashed the old primary
// (PROTOCOL 16.17).
func TestContractCrash(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, lab *pgtest.Lab) {
		f := newFailing(t, lab)
		for _, c := range []struct {
			name   string
			unread bool
			fault  func(pid int)
			code   string
		}{
			{"a switchover", false, f.switchover, ""},
			{"its backend is killed", false, f.crash, "57P02"},
			{"another process is killed", false, func(int) {
				pid, _ := strconv.Atoi(f.pg.One("select pid from pg_stat_activity where backend_type = 'walwriter'"))
				if pid == 0 {
					t.Fatal("there is no WAL writer")
				}
				f.crash(pid)
			}, "57P02"},
			{"its backend is killed before it has read it", true, f.crash, ""},
		} {
			conn := f.login(t.Context())
			pgtest.Query(t, conn, "begin")
			pid := int(conn.PID())
			if c.unread {
				f.signal(pid, syscall.SIGSTOP)
				pgtest.Wait(t, "the backend is stopped", testTimeout, func() bool { return isStopped(pid) })
			}
			// It waits only in the first backend.
			answer := conn.Exec(t.Context(), "select pg_sleep(60) where pg_backend_pid() = "+strconv.Itoa(pid))
			if c.unread {
				pgtest.Wait(t, "the statement has arrived", testTimeout, func() bool { return hasUnread(f.pg.Port) })
			} else {
				f.backend("wait_event = 'PgSleep'")
			}
			c.fault(pid)
			_, err := answer.ReadAll()
			if e := new(pgconn.PgError); c.code == "" && err != nil || c.code != "" && (!errors.As(err, &e) || e.Code != c.code) {
				t.Errorf("%s: the client gets %v, want %q", c.name, err, c.code)
			}
			pgtest.Query(t, conn, "rollback") // the session continues
			_ = conn.Close(t.Context())
		}
	})
}

func isStopped(pid int) bool {
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	return bytes.Contains(stat, []byte(") T "))
}

// hasUnread reports whether a connection to a port has data that its server has not read.
func hasUnread(port int) bool {
	table, _ := os.ReadFile("/proc/net/tcp")
	for line := range strings.Lines(string(table)) {
		const established = "01"
		if f := strings.Fields(line); strings.HasSuffix(f[1], fmt.Sprintf(":%04X", port)) && f[3] == established && !strings.HasSuffix(f[4], ":00000000") {
			return true
		}
	}
	return false
}
