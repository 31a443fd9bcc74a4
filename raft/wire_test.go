// SPDX-License-Identifier: Apache-2.0

package raft

import (
	"errors"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

func TestWire(t *testing.T) {
	m := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), To: new(uint64(7)), From: new(uint64(9))}
	b, err := Encode("cluster-a", m)
	if err != nil {
		t.Fatal(err)
	}
	got, err := Decode("cluster-a", b)
	if err != nil || got.GetTo() != 7 || got.GetFrom() != 9 {
		t.Fatalf("%v, %v", got, err)
	}
	if _, err := Decode("cluster-b", b); !errors.Is(err, ErrOtherGroup) {
		t.Fatalf("message of another cluster: %v", err)
	}
	for i := range b {
		if _, err := Decode("cluster-a", b[:i]); err == nil && i < len("cluster-a")+2 {
			t.Fatalf("cut at %d was accepted", i)
		}
	}
}

func FuzzDecode(f *testing.F) {
	b, _ := Encode("g", &raftpb.Message{Type: raftpb.MsgApp.Enum(), Entries: []*raftpb.Entry{{Data: []byte("x")}}})
	f.Add(b)
	f.Add([]byte{1, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, err := Decode("g", b); err == nil {
			if _, err := Encode("g", m); err != nil {
				t.Fatal(err)
			}
		}
	})
}
