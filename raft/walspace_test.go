// SPDX-License-Identifier: Apache-2.0

package raft

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3/raftpb"
)

// TestOpenedOnAFullDisk: a log that could not allocate its next segment does so once there is space (PROTOCOL 12.11.f).
func TestOpenedOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, full, measure := genesisDir(t), true, diskIsFull
		diskIsFull = func(string) bool { return full }
		defer func() { diskIsFull = measure }()
		obstacle := filepath.Join(dir, walDir, "0.tmp") // the name of the next segment
		if err := os.Mkdir(obstacle, 0o700); err != nil {
			t.Fatal(err)
		}
		s := openTest(t, dir)
		synctest.Wait() // until the allocation has failed
		fill(t, s, 2, 5)
		if err := s.CreateSnapshot(4, &raftpb.ConfState{Voters: []uint64{7, 8, 9}}, []byte("state"), 0); err != nil {
			t.Fatal(err)
		}
		if err := os.Remove(obstacle); err != nil {
			t.Fatal(err)
		}
		full = false
		for i := uint64(6); i <= 11; i++ {
			if err := s.Save(hardState(2, 8, i-1), []*raftpb.Entry{entry(i, 2, strings.Repeat("x", segmentBytes/4))}, nil, true); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if last, err := openTest(t, dir).LastIndex(); last != 11 || err != nil {
			t.Errorf("the log ends at %d (%v)", last, err)
		}
	})
}
