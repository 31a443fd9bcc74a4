// SPDX-License-Identifier: Apache-2.0

package raft

import (
	"errors"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

type droppingSender struct{}

func (droppingSender) Send(uint64, *raftpb.Message) bool { return false }

func startNode(t *testing.T, s LogStore, f FSM) *Node {
	t.Helper()
	n, err := Start(NodeOptions{
		Core:   Options{ID: 1, Store: s, FSM: f, Logger: discardLogger()},
		Sender: droppingSender{}, Tick: time.Millisecond,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	return n
}

func TestNodeReportsFatalStoreError(t *testing.T) {
	s, err := NewMemStore([]uint64{1}, nil)
	if err != nil {
		t.Fatal(err)
	}
	n := startNode(t, brokenStore{s}, &listFSM{})
	select {
	case err := <-n.Fatal():
		if !errors.Is(err, errDisk) {
			t.Fatalf("fatal: %v", err)
		}
	case <-time.After(10 * time.Second):
		t.Fatal("no fatal error within 10 s")
	}
	<-n.done
	if err := n.Propose([]byte("x")); !errors.Is(err, ErrClosed) {
		t.Fatalf("propose after the end: %v", err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
}

type signalFSM struct {
	listFSM
	applied chan string
}

func (f *signalFSM) Apply(index, term uint64, data []byte) error {
	err := f.listFSM.Apply(index, term, data)
	if data != nil {
		f.applied <- string(data)
	}
	return err
}

func TestNodeAloneCommitsWithoutWaitingForATick(t *testing.T) {
	s, err := NewMemStore([]uint64{1}, nil)
	if err != nil {
		t.Fatal(err)
	}
	f := &signalFSM{applied: make(chan string, 10)}
	roles := make(chan RoleChanged, 16)
	n, err := Start(NodeOptions{
		Core:   Options{ID: 1, Store: s, FSM: f, Logger: discardLogger()},
		Sender: droppingSender{}, Tick: time.Hour, OnRole: func(r RoleChanged) { roles <- r },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	if err := n.Campaign(); err != nil {
		t.Fatal(err)
	}
	for r := range roles {
		if r.Self == Leader {
			break
		}
	}
	if err := n.Propose([]byte("now")); err != nil {
		t.Fatal(err)
	}
	select {
	case got := <-f.applied:
		if got != "now" {
			t.Fatalf("applied %q", got)
		}
	case <-time.After(10 * time.Second):
		t.Fatal("not applied within 10 s")
	}
	if err := n.Propose(make([]byte, MaxProposal+1)); !errors.Is(err, ErrTooLarge) {
		t.Fatalf("a proposal that is too large: %v", err)
	}
	if err := n.ProposeConf(ConfChange{Type: AddVoter}); err == nil {
		t.Fatal("a change without member was taken")
	}
}

// A node that is given its ticks has no timer of its own: without a tick it never campaigns, with enough of them it leads.
func TestNodeTakesItsTicksFromOutside(t *testing.T) {
	s, err := NewMemStore([]uint64{1}, nil)
	if err != nil {
		t.Fatal(err)
	}
	ticks := make(chan struct{})
	roles := make(chan RoleChanged, 16)
	n, err := Start(NodeOptions{
		Core:   Options{ID: 1, Store: s, FSM: &listFSM{}, Logger: discardLogger()},
		Sender: droppingSender{}, Tick: time.Millisecond, Ticks: ticks, OnRole: func(r RoleChanged) { roles <- r },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	select {
	case r := <-roles:
		t.Fatalf("a role without a tick: %v", r)
	case <-time.After(100 * time.Millisecond): // five times the longest election timeout in ticks of its own
	}
	for range 21 { // raft draws from 10 to 20
		ticks <- struct{}{}
	}
	select {
	case <-roles:
	case <-time.After(10 * time.Second):
		t.Fatal("no role after 21 ticks")
	}
}
