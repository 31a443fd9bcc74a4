// SPDX-License-Identifier: Apache-2.0

package procfs

import "testing"

func TestShutdownWatch(t *testing.T) {
	checkpointer := func(state byte, cpu uint64) Process {
		return Process{Title: "postgres: main: checkpointer performing shutdown checkpoint", State: state, cpuTime: cpu}
	}
	sender := func(cpu uint64) Process {
		return Process{Title: "postgres: main: walsender replicator 10.0.0.2(4711) streaming 0/3000000", State: 'R', cpuTime: cpu}
	}
	var w ShutdownWatch
	for _, c := range []struct {
		what     string
		children []Process
		want     bool
	}{
		{"the first look", []Process{checkpointer('S', 1), sender(1), sender(1)}, true},
		{"a sender spins", []Process{checkpointer('S', 1), sender(2), sender(1)}, false},
		{"a child has exited", []Process{checkpointer('S', 1), sender(3)}, true},
		{"a client is refused", []Process{checkpointer('S', 1), sender(3), {}}, false},
		{"and has left", []Process{checkpointer('S', 1), sender(3)}, false},
		{"the checkpointer has run", []Process{checkpointer('S', 2), sender(3)}, true},
		{"it waits for the CPU", []Process{checkpointer('R', 2), sender(3)}, true},
		{"it waits for the disk", []Process{checkpointer('D', 2), sender(3)}, true},
		{"it is stopped", []Process{checkpointer('T', 2), sender(3)}, false},
	} {
		if got := w.Advances(c.children); got != c.want {
			t.Errorf("%s: %v", c.what, got)
		}
	}
}
