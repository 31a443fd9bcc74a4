// SPDX-License-Identifier: Apache-2.0

package agent

import "testing"

// TestRefusedRestoreOrder: the primary reports it. The node reads the state by itself, so its event may come before the
// machine has any.
func TestRefusedRestoreOrder(t *testing.T) {
	refused := BackupSettings{OrderRefused: true}
	early := New(Options{Self: 1, Name: "pg1"})
	early.Step(0, refused)
	if found := early.Status().Problems.With("restore_refused"); len(found) > 0 {
		t.Errorf("a node without a state reports %v", found)
	}

	primary := newHarness(t, 1, healthyState(), nil)
	primary.step(refused)
	if found := primary.m.Status().Problems.With("restore_refused"); len(found) != 1 {
		t.Errorf("the primary reports %v", found)
	}
}
