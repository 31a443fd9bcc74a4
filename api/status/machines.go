// SPDX-License-Identifier: Apache-2.0

package status

import (
	"slices"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// WithMachine returns the member's name, and its machine if that is known.
func (m Member) WithMachine() string { return view.WithMachine(m.Name, m.Machine) }

// MachineOf returns the machine of the node with that name, or "". Of a replaced volume and its successor, the one that runs counts.
func (d Doc) MachineOf(node string) (machine string) {
	for _, m := range d.Members {
		if m.Name == node && (m.Linked || machine == "") {
			machine = m.Machine
		}
	}
	return machine
}

// HasSeveralMachines reports whether the members' machines tell them apart.
func (d Doc) HasSeveralMachines() bool {
	return slices.ContainsFunc(d.Members, func(m Member) bool { return m.Machine != d.Members[0].Machine })
}
