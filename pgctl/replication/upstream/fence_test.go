// SPDX-License-Identifier: Apache-2.0

package upstream

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgctl/pgtest/proctest"
	"github.com/pgquorum/pgquorum/tools/needs"
)

func TestMain(m *testing.M) {
	proctest.Main()
	os.Exit(m.Run())
}

// fence fences the children of this process.
func fence(t *testing.T, limit time.Duration) (*procfs.Terminator, error) {
	t.Helper()
	f, _ := testFile(t)
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	return Fence(ctx, f, os.Getpid())
}

func TestFenceTerminatesReceiver(t *testing.T) {
	needs.Declare(t, needs.Native)
	receiver := proctest.Child(t, "postgres: walreceiver streaming 0/3000148")
	session := proctest.Child(t, "postgres: app db [local] idle")
	startup := proctest.Child(t, "postgres: startup recovering 000000010000000000000003")
	startup.Burn()
	f, err := fence(t, 20*time.Second)
	if err != nil || f.Ended != 1 {
		t.Fatal(f.Ended, err)
	}
	if s := receiver.Gone(); s != syscall.SIGTERM {
		t.Errorf("the receiver was terminated by %v", s)
	}
	session.Rename("postgres: app db [local] SELECT")
	if startup.Ended() {
		t.Error("the startup process was terminated")
	}
}

// A receiver that shows only a part of its title is one that may acknowledge.
func TestFencePartialTitle(t *testing.T) {
	needs.Declare(t, needs.Native)
	for _, part := range []string{"postgres: main", "postgres: main: walre"} {
		r := proctest.Child(t, part)
		r.Hold()
		f, err := fence(t, 50*time.Millisecond)
		if !errors.Is(err, ErrReceiverAlive) {
			t.Fatalf("fenced beside a process with the title %q: %v", part, err)
		}
		r.ContinueAs("postgres: main: walreceiver")
		if err := f.WaitExited(t.Context()); err != nil || f.Ended != 1 {
			t.Fatal(f.Ended, err)
		}
		if s := r.Gone(); s != syscall.SIGTERM {
			t.Errorf("the receiver was terminated by %v", s)
		}
	}
}

// A child that has no title may be a receiver that is just starting.
func TestFenceUntitled(t *testing.T) {
	young := proctest.Child(t, "postgres")
	f, err := fence(t, 20*time.Second)
	if err != nil || f.Untitled != 1 {
		t.Fatal(f.Untitled, err)
	}
	if s := young.Gone(); s != syscall.SIGTERM {
		t.Errorf("terminated by %v", s)
	}
}

// A receiver terminated before the file is parked is replaced by one that reads the old upstream. So a fence that
// cannot park terminates nothing.
func TestFenceParksFirst(t *testing.T) {
	receiver := proctest.Child(t, "postgres: walreceiver streaming 0/3000148")
	f, o := testFile(t)
	if err := f.setTarget(Target{Addr: "10.0.0.1", Port: 5432, AppName: "pg2.00.e1"}); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(filepath.Dir(o.Path)); err != nil {
		t.Fatal(err)
	}
	if fence, err := Fence(t.Context(), f, os.Getpid()); err == nil || fence.Ended != 0 {
		t.Fatalf("fenced without parking: %v", fence.Ended)
	}
	receiver.Rename("postgres: walreceiver streaming 0/3000200")
}

// The slot sync worker of 17 and 18 uses the file too, and would stay on the old upstream (E55): both a fence and a new
// upstream terminate it.
func TestSlotSyncIsTerminated(t *testing.T) {
	needs.Declare(t, needs.Native)
	f, _ := testFile(t)
	worker := proctest.Child(t, "postgres: main: slotsync worker ")
	if _, err := Fence(t.Context(), f, os.Getpid()); err != nil {
		t.Fatal(err)
	}
	if s := worker.Gone(); s != syscall.SIGTERM {
		t.Errorf("after the fence: terminated by %v", s)
	}
	again := proctest.Child(t, "postgres: main: slotsync worker ")
	signal.Ignore(syscall.SIGHUP) // setting the upstream signals the postmaster, which this process plays
	defer signal.Reset(syscall.SIGHUP)
	if err := Set(f, os.Getpid(), Target{Addr: "10.0.0.1", Port: 5432, AppName: "pg2.00.e2"}); err != nil {
		t.Fatal(err)
	}
	if s := again.Gone(); s != syscall.SIGTERM {
		t.Errorf("after Set: terminated by %v", s)
	}
}
