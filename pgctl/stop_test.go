// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"os"
	"syscall"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/pgtest/proctest"
	"github.com/pgquorum/pgquorum/pgctl/procfs"
)

// TestOnlyTheTargetsSenderStays: during the shutdown of a switchover, a WAL sender that comes back is terminated again,
// however often (PROTOCOL 10.1.e).
func TestOnlyTheTargetsSenderStays(t *testing.T) {
	keep := proctest.Child(t, "postgres: main: walsender pgquorum 10.0.0.2(5000) streaming 0/3000148")
	session := proctest.Child(t, "postgres: main: app db 10.0.0.9(5000) idle")
	r := procfs.NewReader()
	for range 2 {
		other := proctest.Child(t, "postgres: main: walsender pgquorum 10.0.0.3(5000) streaming 0/3000148")
		if err := terminateSendersExcept(r, os.Getpid(), []int{keep.PID}); err != nil {
			t.Fatal(err)
		}
		if s := other.Gone(); s != syscall.SIGTERM {
			t.Errorf("terminated by %v", s)
		}
	}
	keep.Rename("postgres: main: walsender pgquorum 10.0.0.2(5000) streaming 0/3000200")
	session.Rename("postgres: main: app db 10.0.0.9(5000) SELECT")
}
