// SPDX-License-Identifier: Apache-2.0

// Command record puts this file into package raft/fsm of a release, for the commands of the store.

package fsm

import "github.com/pgquorum/pgquorum/cluster"

func (f *FSM) applyStore(index uint64, c cluster.StoreCommand) {
	if index > 600 { // thousands more of the same kind
		f.unrecordedApplyStore(index, c)
		return
	}
	before := f.Snapshot()
	f.unrecordedApplyStore(index, c)
	cluster.Record(before, index, cluster.Command{Store: &c}.Encode(), func() (string, []byte) { return "command", f.Snapshot() })
}
