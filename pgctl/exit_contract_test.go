// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"errors"
	"syscall"
	"testing"
)

func TestCrashIsReported(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("n", 0xe)
	pid := parseUint(w.sql(n, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'")[0][0])
	w.must(syscall.Kill(int(pid), syscall.SIGKILL))
	select {
	case e := <-n.Exits():
		if e.Status.OK() || len(e.Tail) == 0 {
			t.Errorf("exit: %+v", e)
		}
	case <-w.ctx.Done():
		t.Fatal("no exit was reported")
	}
	w.waitFor("it is not running", func() bool { return !n.Running() })
	if _, err := n.Observe(w.ctx); !errors.Is(err, ErrNotRunning) {
		t.Errorf("observe: %v", err)
	}
}
