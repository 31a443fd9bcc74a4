// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/tools/needs"
)

func dial(t *testing.T, dir string) *pgx.Conn {
	t.Helper()
	c, err := pgx.Connect(t.Context(), "host="+dir+" port=5432 user=ann")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close(context.Background()) })
	return c
}

// TestDriver: a driver that prepares statements and reads binary values gets every type.
func TestDriver(t *testing.T) {
	dir := shortTempDir(t)
	start(t, dir)
	c := dial(t, dir)
	if err := c.Ping(t.Context()); err != nil {
		t.Fatal(err)
	}
	var (
		name, lsn, detail string
		streaming         bool
		lag               *int64
		at                time.Time
		reports           []string
		timings           any
	)
	for range 2 { // the second time the statement is prepared already
		row := c.QueryRow(t.Context(), "select name, lsn, streaming, lag_bytes from members()")
		if err := row.Scan(&name, &lsn, &streaming, &lag); err != nil || name != "pg1" || lsn != "0/5000148" || streaming || lag != nil {
			t.Errorf("%s %s %v %v, %v", name, lsn, streaming, lag, err)
		}
	}
	row := c.QueryRow(t.Context(), "select at, detail, reports, timings from explain($1)", "2")
	if err := row.Scan(&at, &detail, &reports, &timings); err != nil || at.UnixMilli() != 1766509512100 || !strings.HasSuffix(detail, "ä") || len(reports) != 1 || timings != nil {
		t.Errorf("%v %s %v %v, %v", at, detail, reports, timings, err)
	}
	tx, err := c.Begin(t.Context())
	if err == nil {
		err = errors.Join(tx.QueryRow(t.Context(), "select leader()").Scan(&name), tx.Commit(t.Context()))
	}
	if err != nil || name != "pg1" {
		t.Errorf("in a transaction: %s, %v", name, err)
	}
}

// TestOtherStatements: an unsupported statement gets the list of functions, and the session continues.
func TestOtherStatements(t *testing.T) {
	dir := shortTempDir(t)
	n := start(t, dir)
	c := dial(t, dir)
	for text, want := range map[string]string{
		"select * from pg_class":      "this is not Postgres",
		"select a from status()":      "status has no column a",
		"select drop_all()":           "there is no function drop_all",
		"select member_remove()":      "the function is member_remove(node)",
		"select switchover('a', 'b')": "the function is switchover([node])",
		"select explain('x')":         `"x" is not a valid number`,
		"select operation('pg3-abc')": "query pg3, which ran this operation: it does not answer",
		"select operation('pg2-abc')": "pg2 no longer knows this operation",
		"select operation('abc')":     "is not an operation id",
		"select member_remove('pg9')": "member remove pg9",
	} {
		for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeSimpleProtocol, pgx.QueryExecModeExec} {
			_, err := c.Exec(t.Context(), text, mode)
			var e *pgconn.PgError
			if !errors.As(err, &e) || !strings.Contains(e.Message, want) || e.Code == codeSyntax && !strings.Contains(e.Hint, "\n  switchover([node]) ") {
				t.Errorf("%s: %+v, want %q", text, err, want)
			}
		}
	}
	if _, err := c.Exec(t.Context(), "select switchover($1)", pgx.QueryExecModeSimpleProtocol); err == nil || !strings.Contains(err.Error(), "1 parameters, but 0 were supplied") {
		t.Errorf("a parameter without its value: %v", err)
	}
	if len(n.took) != 2 {
		t.Errorf("orders: %v", n.took)
	}
	if _, err := c.Exec(t.Context(), strings.Repeat(" ", bytesMax)); err == nil || !c.IsClosed() {
		t.Errorf("too long a statement: %v", err)
	}
}

// TestCommandOutlivesItsSession: a switchover terminates the session that requested it.
func TestCommandOutlivesItsSession(t *testing.T) {
	dir := shortTempDir(t)
	n := start(t, dir)
	c := dial(t, dir)
	var id, state, message string
	if err := c.QueryRow(t.Context(), "select operation, state from switchover('pg1')").Scan(&id, &state); err != nil || state != running {
		t.Fatalf("%s is %s, %v", id, state, err)
	}
	c.Close(t.Context())
	close(n.end)
	c = dial(t, dir)
	for deadline := time.Now().Add(5 * time.Second); state != done; {
		if err := c.QueryRow(t.Context(), "select state, message from operation($1)", id).Scan(&state, &message); err != nil || time.Now().After(deadline) {
			t.Fatalf("%s is %s, %v", id, state, err)
		}
	}
	if err := c.QueryRow(t.Context(), "select operation, state from operation('pg1-abc')").Scan(&id, &state); err != nil || id != "pg1-abc" || state != done {
		t.Errorf("of another node: %s is %s, %v", id, state, err)
	}
	if len(n.took) != 1 || n.took[0] != (cluster.Request{Op: cluster.OpSwitchover, Target: "pg1"}) || message != "switchover pg1" {
		t.Errorf("orders %v, %s", n.took, message)
	}
}

// TestPeerCredentials: the socket's mode lets anyone connect, and the server checks the peer credentials.
func TestPeerCredentials(t *testing.T) {
	needs.Declare(t, needs.Root)
	dir := shortTempDir(t)
	start(t, dir)
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	response := make(chan string)
	go func() {
		runtime.LockOSThread() // this thread is another user's from now on, and ends with the function
		const keep, nobody = ^uintptr(0), 65534
		_, _, e := syscall.RawSyscall(syscall.SYS_SETRESUID, keep, nobody, keep)
		fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM, 0)
		if err == nil {
			err = unix.Connect(fd, &unix.SockaddrUnix{Name: filepath.Join(dir, socketName)})
		}
		if err == nil {
			_, err = unix.Write(fd, []byte("\x00\x00\x00\x10\x00\x03\x00\x00user\x00a\x00\x00")) // a greeting
		}
		b := make([]byte, 1000)
		n, _ := unix.Read(fd, b)
		unix.Close(fd)
		response <- string(b[:max(0, n)]) + errors.Join(err, e).Error()
	}()
	if got := <-response; !strings.Contains(got, "this socket is for root") {
		t.Errorf("another user gets %q", got)
	}
}
