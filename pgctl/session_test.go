// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// pipeSession is a session with a fake server, and that server's end of the connection.
func pipeSession(t *testing.T) (*session, net.Conn) {
	t.Helper()
	ours, theirs := net.Pipe()
	t.Cleanup(func() { _ = theirs.Close() })
	cfg, err := pgconn.ParseConfig("host=/nowhere user=x sslmode=disable")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := pgconn.Construct(&pgconn.HijackedConn{
		Conn: ours, Config: cfg, TxStatus: 'I', Frontend: pgproto3.NewFrontend(ours, ours),
	})
	if err != nil {
		t.Fatal(err)
	}
	return &session{conn: conn, busy: make(chan struct{}, 1), prepared: map[string]string{}}, theirs
}

// A Postgres that exits closes the pooled sessions, also during a query: that is an error for the caller, and must not
// crash PID 1.
func TestSessionClosedDuringQuery(t *testing.T) {
	s, theirs := pipeSession(t)
	asked := make(chan error, 1)
	go func() {
		_, err := s.query(t.Context(), "select 1")
		asked <- err
	}()
	first := make([]byte, 1)
	if _, err := theirs.Read(first); err != nil { // the rest of the query is being written now, and nobody reads it
		t.Fatal(err)
	}
	s.close()
	select {
	case err := <-asked:
		if err == nil {
			t.Error("it was answered")
		}
	case <-time.After(10 * time.Second):
		t.Error("it still waits for an answer")
	}
	s.close() // closing twice is harmless
}

// TestSessionTimeout: a statement that runs out of time ends the session. Whoever waits for that session gets a new
// one. No caller waits for it beyond its own deadline.
func TestSessionTimeout(t *testing.T) {
	s, theirs := pipeSession(t)
	p := &Postgres{}
	p.sessions.pooled[forUrgent] = s
	ctx, cancel := context.WithCancel(t.Context())
	first, second := make(chan error, 1), make(chan error, 1)
	go func() {
		_, err := p.queryPooled(ctx, forUrgent, "select 1")
		first <- err
	}()
	if _, err := io.ReadFull(theirs, make([]byte, len("Q....select 1."))); err != nil {
		t.Fatal(err)
	}
	short, over := context.WithCancel(t.Context())
	over()
	if _, err := p.queryPooled(short, forUrgent, "select 2"); !errors.Is(err, context.Canceled) {
		t.Errorf("with an expired context: %v", err)
	}
	go func() {
		_, err := p.queryPooled(t.Context(), forUrgent, "select 3")
		second <- err
	}()
	cancel()
	if err := <-first; !errors.Is(err, context.Canceled) {
		t.Errorf("cut short: %v", err)
	}
	if err := <-second; !errors.Is(err, ErrNotRunning) { // there is no server here for a new session
		t.Errorf("the next one: %v", err)
	}
}

// TestReceivedIsTimelineAndFlush: admission rests on one row with what is flushed and its timeline. The conninfo beside
// it is not asked for: older minors overwrite it when the timeline changes on one connection (PROTOCOL 5.7.c, E55).
func TestReceivedIsTimelineAndFlush(t *testing.T) {
	s, theirs := pipeSession(t)
	p := &Postgres{}
	p.sessions.pooled[forUrgent] = s
	asked := make(chan string, 1)
	go answerStatements(pgproto3.NewBackend(theirs, theirs), func(sql string) []pgproto3.BackendMessage {
		asked <- sql
		return oneRow("streaming", "4", "0/3000148")
	})
	r, err := p.ReceiverStatus(t.Context())
	if err != nil || r.Timeline != 4 || r.Flushed != 0x3000148 || r.State != "streaming" {
		t.Errorf("%+v, %v", r, err)
	}
	if sql := <-asked; !strings.Contains(sql, "received_tli, flushed_lsn") || strings.Contains(sql, "conninfo") || strings.Contains(sql, "WHERE") {
		t.Errorf("asked %q", sql)
	}
}

// fakeServer is a Postgres with a fake server, which sends atLogin to each new session, and what answer returns to each
// statement.
func fakeServer(t *testing.T, answer func(sql string) []pgproto3.BackendMessage, atLogin ...pgproto3.BackendMessage) *Postgres {
	t.Helper()
	dir, err := os.MkdirTemp("", "pgq") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	ln, err := net.Listen("unix", filepath.Join(dir, ".s.PGSQL.5432"))
	if err != nil {
		t.Fatal(err)
	}
	serve := func(c net.Conn) {
		defer c.Close()
		b := pgproto3.NewBackend(c, c)
		_, _ = b.ReceiveStartupMessage()
		b.Send(&pgproto3.AuthenticationOk{})
		for _, m := range atLogin {
			b.Send(m)
		}
		b.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		_ = b.Flush()
		answerStatements(b, answer)
	}
	go func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			go serve(c)
		}
	}()
	p := &Postgres{opt: Options{DataDir: dir}, sessions: sessionPool{passwordLookup: make(chan struct{}, 1)}}
	p.supervisor.server = &server{dir: dir, port: 5432, tail: &logTail{}}
	t.Cleanup(func() {
		_ = ln.Close()
		closeSessions(p.sessions.pooled)
	})
	return p
}

// answerStatements serves simple and prepared statements until the connection ends.
func answerStatements(b *pgproto3.Backend, answer func(sql string) []pgproto3.BackendMessage) {
	prepared := map[string]string{}
	for {
		m, err := b.Receive()
		if err != nil {
			return
		}
		var reply []pgproto3.BackendMessage
		ready := false
		switch m := m.(type) {
		case *pgproto3.Query:
			reply, ready = answer(m.String), true
		case *pgproto3.Parse:
			prepared[m.Name] = m.Query
			reply = append(reply, &pgproto3.ParseComplete{})
		case *pgproto3.Bind:
			reply = append(append(reply, &pgproto3.BindComplete{}), answer(prepared[m.PreparedStatement])...)
		case *pgproto3.Sync:
			ready = true
		}
		for _, m := range reply {
			b.Send(m)
		}
		if ready {
			b.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
			_ = b.Flush()
		}
	}
}

// oneRow is the answer to a statement that finds one row.
func oneRow(values ...string) []pgproto3.BackendMessage {
	fields, data := &pgproto3.RowDescription{}, &pgproto3.DataRow{}
	for _, v := range values {
		fields.Fields = append(fields.Fields, pgproto3.FieldDescription{Name: []byte("x"), DataTypeOID: 25})
		data.Values = append(data.Values, []byte(v))
	}
	return []pgproto3.BackendMessage{fields, data, &pgproto3.CommandComplete{CommandTag: []byte("SELECT 1")}}
}

// TestWarningAtLogin: a barrier fails on a warning about its commit. Postgres warns at each login too, if the
// database's collation has another version. That must not count: the gate would never open.
func TestWarningAtLogin(t *testing.T) {
	warning := func(text string) pgproto3.BackendMessage {
		return &pgproto3.NoticeResponse{Severity: "WARNING", SeverityUnlocalized: "WARNING", Message: text}
	}
	const cancelled = "canceling wait for synchronous replication"
	for want, atCommit := range map[string][]pgproto3.BackendMessage{"<nil>": nil, "write barrier: " + cancelled: {warning(cancelled)}} {
		p := fakeServer(t, func(sql string) []pgproto3.BackendMessage {
			if strings.Contains(sql, "pg_logical_emit_message") {
				return slices.Concat(oneRow("0/3000148"), oneRow("731"), atCommit)
			}
			return oneRow("0") // no earlier barrier waits
		}, warning(`database "postgres" has a collation version mismatch`))
		if _, err := p.writeBarrier(t.Context(), "barrier", "on"); fmt.Sprint(err) != want {
			t.Errorf("the barrier returned %v, want %s", err, want)
		}
	}
}

// TestPasswordLookupDoesNotBlockMonitoring: the password of a client at a gateway is looked up in pg_authid, which somebody may have locked.
// Postgres must not seem unresponsive meanwhile.
func TestPasswordLookupDoesNotBlockMonitoring(t *testing.T) {
	waits, unlocked := make(chan struct{}), make(chan struct{})
	p := fakeServer(t, func(sql string) []pgproto3.BackendMessage {
		if strings.Contains(sql, "rolpassword") {
			close(waits)
			<-unlocked
			return oneRow("SCRAM-SHA-256$4096:salt$keys", "t", "f")
		}
		return []pgproto3.BackendMessage{&pgproto3.ErrorResponse{Severity: "ERROR", Code: "XX000"}} // any answer will do
	})
	found := make(chan error, 1)
	go func() {
		_, _, err := p.LoginSecret(t.Context(), "app")
		found <- err
	}()
	select {
	case <-waits:
	case err := <-found:
		t.Fatalf("the login does not wait: %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if _, err := p.Observe(ctx); sqlState(err) != "XX000" {
		t.Errorf("it seems unresponsive: %v", err)
	}
	close(unlocked)
	if err := <-found; err != nil {
		t.Error(err)
	}
}

// TestSlowAnswerKeepsSession: a statement that outlasts its caller's deadline costs no new login.
func TestSlowAnswerKeepsSession(t *testing.T) {
	answer := make(chan struct{})
	p := fakeServer(t, func(string) []pgproto3.BackendMessage {
		<-answer
		return oneRow("streaming", "4", "0/3000148")
	})
	first, err := p.acquireSession(t.Context(), forUrgent)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := p.ReceiverStatus(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("without an answer: %v", err)
	}
	close(answer)
	if r, err := p.ReceiverStatus(t.Context()); err != nil || r.Timeline != 4 || p.sessions.snapshot()[forUrgent] != first {
		t.Errorf("afterwards: %+v, %v; the same session: %t", r, err, p.sessions.snapshot()[forUrgent] == first)
	}
}

// TestLateLoginIsPooled: a login that outlasts its caller fills an empty slot of the pool, and no other.
func TestLateLoginIsPooled(t *testing.T) {
	p := fakeServer(t, func(string) []pgproto3.BackendMessage { return oneRow() })
	late, _ := pipeSession(t)
	server, name := p.supervisor.current(), applicationPrefix+forMonitoring.name()
	if p.poolLateLogin(server, applicationPrefix+"check", late) || p.poolLateLogin(nil, name, late) {
		t.Error("the session of another purpose, or of an earlier server, is pooled")
	}
	if !p.poolLateLogin(server, name, late) || p.sessions.snapshot()[forMonitoring] != late {
		t.Error("the session is not pooled")
	}
	if second, _ := pipeSession(t); p.poolLateLogin(server, name, second) {
		t.Error("a working session is replaced")
	}
}
