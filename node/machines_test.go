// SPDX-License-Identifier: Apache-2.0

package node

import (
	"maps"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestMachineBook: a node that restarts still knows the machine of one that is away, and of one that was replaced.
func TestMachineBook(t *testing.T) {
	file := filepath.Join(t.TempDir(), "machines.json")
	var before, after machineBook
	before.open(file)
	for former := range cluster.Incarnation(2 * maxKnownMachines) {
		before.learn(100+former, "192.0.2.9")
	}
	for _, k := range []knownMachine{{1, "192.0.2.1"}, {2, "192.0.2.2"}, {3, "192.0.2.3"}, {2, "192.0.2.4"}, {3, ""}} {
		before.learn(k.Node, k.Machine)
	}
	before.saves.Wait()
	after.open(file)
	all := after.all()
	if !maps.Equal(all, before.all()) || len(all) > maxKnownMachines || all[1] != "192.0.2.1" || all[2] != "192.0.2.4" || all[3] != "" {
		t.Errorf("after a restart the book has %v", all)
	}
}
