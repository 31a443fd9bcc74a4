// SPDX-License-Identifier: Apache-2.0

package gate

import (
	"context"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

func TestShouldTerminate(t *testing.T) {
	g := New(Options{LocalRole: "pgquorum_local", ReplicationRole: "pgquorum"})
	for title, want := range map[string]bool{
		"postgres: app db [local] idle":                              true,
		"postgres: walreceiver streaming 10.0.0.1(5) idle":           true,
		"postgres: startup recovering [local] idle":                  true,
		"postgres: pgquorum_local postgres [local] idle":             false,
		"postgres: pgquorum_local postgres 10.0.0.1(5) idle":         true,
		"postgres: pgquorum_local x postgres [local] idle":           true,
		"postgres: walsender pgquorum 10.0.0.1(5) streaming 0/1":     false,
		"postgres: walsender other db 10.0.0.1(5) START_REPLICATION": true,
		"postgres: checkpointer":                                     false,
		"postgres: parallel worker for PID 5":                        false,
		"postgres: pg_cron launcher":                                 false,
		"postgres: autovacuum worker db":                             false,
		"postgres: slotsync worker":                                  false,
	} {
		if got := g.shouldTerminate(title); got != want {
			t.Errorf("shouldTerminate(%q) = %v", title, got)
		}
	}
}

func TestRejectedByHBA(t *testing.T) {
	for _, c := range []struct {
		code, message string
		want          bool
	}{
		{"28000", "pg_hba.conf rejects connection", true},
		{"28000", `role "x" does not exist`, false},
		{"57P03", "the database system is starting up", false},
		{"", "", false},
	} {
		if got := (probeResponse{refusal: pgproto3.ErrorResponse{Code: c.code, Message: c.message}}).rejectedByHBA(); got != c.want {
			t.Errorf("%s %q: %t", c.code, c.message, got)
		}
	}
}

// TestSlowAnswer: under CPU saturation every answer is late, and must still count.
func TestSlowAnswer(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			t.Cleanup(func() { _ = c.Close() })
			time.AfterFunc(responseTimeout+200*time.Millisecond, func() { _, _ = c.Write([]byte{'R', 0, 0, 0, 4}) })
		}
	}()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := New(Options{Socket: socket}).probeUntil(ctx, func(a probeResponse) (bool, error) { return a.kind == 'R', nil }); err != nil {
		t.Error(err)
	}
}
