// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgctl/pgtest/proctest"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestOnlyTheTargetsSenderStays: during the shutdown of a switchover, a WAL sender that comes back is terminated again,
// however often (PROTOCOL 10.1.e).
func TestOnlyTheTargetsSenderStays(t *testing.T) {
	needs.Declare(t, needs.Native)
	keep := proctest.Child(t, "postgres: main: walsender pgquorum 10.0.0.2(5000) streaming 0/3000148")
	session := proctest.Child(t, "postgres: main: app db 10.0.0.9(5000) idle")
	r := procfs.NewReader()
	for range 2 {
		other := proctest.Child(t, "postgres: main: walsender pgquorum 10.0.0.3(5000) streaming 0/3000148")
		children, err := r.Children(os.Getpid())
		if err != nil {
			t.Fatal(err)
		}
		terminateSendersExcept(r, children, []int{keep.PID})
		if s := other.Gone(); s != syscall.SIGTERM {
			t.Errorf("terminated by %v", s)
		}
	}
	keep.Rename("postgres: main: walsender pgquorum 10.0.0.2(5000) streaming 0/3000200")
	session.Rename("postgres: main: app db 10.0.0.9(5000) SELECT")
}

// TestShutdownEndsWithoutProgress: a shutdown outlasts its timeout only while it advances, and not for ever.
func TestShutdownEndsWithoutProgress(t *testing.T) {
	const s = time.Second
	patient := StopSpec{Timeout: 8 * s, Idle: 2 * s, Longest: 30 * s}
	for _, c := range []struct {
		spec        StopSpec
		taken, idle time.Duration
		want        bool
	}{
		{patient, 7 * s, 7 * s, false},
		{patient, 8 * s, 2 * s, true},
		{patient, 29 * s, s, false},
		{patient, 30 * s, 0, true},
		{StopSpec{Timeout: 8 * s}, 8 * s, 0, true},
	} {
		if got := c.spec.exceeded(c.taken, c.idle); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
