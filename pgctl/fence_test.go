// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/pgctl/pgtest/proctest"
	"github.com/pgquorum/pgquorum/pgctl/replication/upstream"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestSilentClientIsNotKilled: killing a child of the postmaster crashes Postgres. One without a title is most likely a
// client that has sent nothing yet, so fences wait much longer for it than for a WAL receiver (PROTOCOL 5.2.b).
func TestSilentClientIsNotKilled(t *testing.T) {
	needs.Declare(t, needs.Native)
	file, err := upstream.NewFile(upstream.FileOptions{Path: filepath.Join(t.TempDir(), "service.conf"), ParkingDir: "/parked", User: "pgquorum"})
	if err != nil {
		t.Fatal(err)
	}
	over, cancel := context.WithCancel(t.Context())
	cancel()
	for _, c := range []struct {
		title  string
		waited time.Duration
		want   syscall.Signal
	}{
		{"postgres: walreceiver streaming 0/3000148", 2 * time.Hour, syscall.SIGKILL},
		{"postgres", 2 * time.Hour, syscall.SIGTERM},
		{"postgres", 10 * time.Hour, syscall.SIGKILL},
	} {
		child := proctest.Child(t, c.title)
		child.Hold() // only SIGKILL terminates it now
		p := &Postgres{fencer: fencer{killAfter: time.Hour}, opt: Options{Log: slog.New(slog.DiscardHandler)}}
		left, err := upstream.Fence(over, file, os.Getpid())
		if err = p.killOverdueReceivers(time.Now().Add(-c.waited), left, err); !errors.Is(err, upstream.ErrReceiverAlive) {
			t.Fatalf("fenced beside %q: %v", c.title, err)
		}
		if err := syscall.Kill(child.PID, syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		child.Continue()
		if got := child.Gone(); got != c.want {
			t.Errorf("%q after %s: %v, not %v", c.title, c.waited, got, c.want)
		}
	}
}
