// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/entrypoint/subprocess"
)

// TestChildReadsNothing: a hung child does not block PID 1, and is replaced.
func TestChildReadsNothing(t *testing.T) {
	ours, theirs, err := subprocess.ControlPair(childConfig{})
	if err != nil {
		t.Fatal(err)
	}
	defer theirs.Close()
	killed := make(chan struct{})
	k := &Supervisor{control: ours, kill: func() error { close(killed); return nil }}
	go func() {
		for end := cluster.LSN(0); k.control != nil; end++ {
			k.sendState(backup.ClusterState{End: end})
		}
	}()
	select {
	case <-killed:
	case <-time.After(time.Minute):
		t.Error("it waits for the child")
	}
}
