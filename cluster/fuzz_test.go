// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"bytes"
	"strings"
	"testing"
)

// fuzzStates are states to which any bytes are applied: one in each phase, and some with a change in progress.
func fuzzStates() []*State {
	electing := baseState()
	electing.Phase, electing.Election = PhaseElecting, Election{Epoch: 3, Index: 50}
	promoting := baseState()
	promoting.Phase, promoting.Epochs[1].Promoted = PhasePromoting, false
	pending := baseState()
	pending.Pending = &Durability{Set: incs([]string{"a", "b"}), K: 1, Mode: ModeAsync}
	stepping := baseState()
	stepping.Configs = append(stepping.Configs, VoterConfig{Index: 60, Voters: incs([]string{"a", "b"})})
	blank := baseState()
	blank.Phase, blank.Epochs = PhaseBlank, nil
	return []*State{baseState(), electing, promoting, pending, stepping, blank, {}}
}

func FuzzDecodeCommand(f *testing.F) {
	for _, c := range samples() {
		f.Add(c.Encode())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		c, cerr := DecodeCommand(b)
		m, merr := DecodeMemberChange(b)
		for _, s := range fuzzStates() {
			frozen := s.Encode()
			var next []*State
			if cerr == nil {
				n, ev := Apply(s, 100, c)
				if next = append(next, n); len(ev) != 1 || (ev[0].Kind == "rejected") != (n == s) {
					t.Fatalf("events %v", ev)
				}
			}
			if merr == nil {
				n, ev, ok := ApplyConf(s, 100, m)
				if next = append(next, n); len(ev) != 1 || ok == (n == s) {
					t.Fatalf("events %v, ok %t", ev, ok)
				}
			}
			if !bytes.Equal(frozen, s.Encode()) {
				t.Fatal("apply changed its argument")
			}
			for _, n := range next {
				if n.Level > 0 {
					roundTrip(t, n.Encode())
				}
				_, _ = n.ListedD()
				_ = n.Lineage()
				_ = n.SyncNames(n.D)
			}
		}
	})
}

func roundTrip(t *testing.T, b []byte) {
	s, err := DecodeState(b)
	if err != nil {
		t.Fatal(err)
	}
	if again := s.Encode(); !bytes.Equal(again, b) {
		t.Fatalf("encoded twice:\n%s\n%s", b, again)
	}
}

func FuzzDecodeState(f *testing.F) {
	for _, s := range fuzzStates() {
		f.Add(s.Encode())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, err := DecodeState(b); err == nil {
			roundTrip(t, s.Encode())
		}
	})
}

func FuzzParseLSN(f *testing.F) {
	for _, s := range []string{"0/16B3748", "FFFFFFFF/FFFFFFFF", "", "/", "1", "0/g", "g/0", "+1/0", "0/100000000"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		l, err := ParseLSN(s)
		if err != nil {
			return
		}
		if again, err := ParseLSN(l.String()); err != nil || again != l {
			t.Fatalf("%q: %s, then %s, %v", s, l, again, err)
		}
		if strings.ContainsAny(s, "+-_ ") {
			t.Fatalf("%q is not a valid LSN", s)
		}
	})
}

func FuzzDecodeEnvelope(f *testing.F) {
	f.Add(Envelope{ClusterID: "c", From: 1, Boot: boot(1), Renew: &Renew{Epoch: 2, T0: 1, LeaseMS: 2000, Config: 1}}.Encode())
	f.Add(Envelope{Status: &Status{Role: RoleServing, Senders: []Sender{{App: "x"}}}}.Encode())
	f.Add([]byte("{"))
	f.Fuzz(func(t *testing.T, b []byte) {
		e, err := DecodeEnvelope(b)
		if err != nil {
			return
		}
		again, err := DecodeEnvelope(e.Encode())
		if err != nil || !bytes.Equal(again.Encode(), e.Encode()) {
			t.Fatalf("%s: %v", e.Encode(), err)
		}
	})
}
