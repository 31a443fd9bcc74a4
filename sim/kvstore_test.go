// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"bytes"
	"fmt"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/store"
	"github.com/pgquorum/pgquorum/raft"
)

// storeClients are clients of the store, each on any node at a time. What they do and are told is a history, which is
// checked afterwards.
type storeClients struct {
	w     *World
	id    uint64
	open  map[uint64]*storeRequest
	all   []*storeRequest
	until time.Duration // they stop then
	gone  int           // keys that have expired
	early []string      // and those of them that did so too early
	build string        // how this build is broken; empty: it is not
}

// storeRequest is one request. Key stands beside the command, because a read is a command without one.
type storeRequest struct {
	cluster.StoreCommand
	key   string
	read  bool
	at    time.Duration
	on    *container
	done  func()
	known bool          // it was carried out, whether its client has heard of it or not
	ended time.Duration // when the first node had done so
	entry store.Entry
	err   string
}

func startStoreClients(w *World, build string) *storeClients {
	k := &storeClients{w: w, open: map[uint64]*storeRequest{}, until: time.Hour, build: build}
	w.stored = k.stored
	for range 4 {
		w.after(w.between(0, time.Second), k.next)
	}
	for _, n := range w.nodes {
		k.expire(n, nil, &store.Expiry{})
	}
	return k
}

// next sends a request, and the one after it when there is an outcome. Without one it gives up.
func (k *storeClients) next() {
	w, gave := k.w, false
	if w.now > k.until {
		return
	}
	again := func() {
		if !gave {
			gave = true
			w.after(w.between(10*time.Millisecond, 300*time.Millisecond), k.next)
		}
	}
	a := &storeRequest{key: fmt.Sprint("key", w.rng.IntN(3)), done: again}
	k.id++
	a.ID = k.id
	l := w.nodes[w.rng.IntN(len(w.nodes))].life
	switch w.rng.IntN(8) {
	case 0, 1, 2:
		a.read = true
	case 3:
		a.Delete = true
	case 4:
		a.TTLMS = w.between(time.Second, 5*time.Second).Milliseconds()
	case 5:
		a.If = new(uint64)
	case 6, 7:
		if l != nil {
			e, _ := l.fsm.Store.Get(a.key)
			a.If = &e.Version
		}
	}
	if !a.read {
		a.Key, a.Value = a.key, fmt.Sprint(a.ID)
	}
	w.after(w.between(500*time.Millisecond, 3*time.Second), again)
	if l != nil {
		k.ask(l, a)
	}
}

func (k *storeClients) ask(l *container, a *storeRequest) {
	a.at, a.on = k.w.now, l
	l.after(byAgent, k.w.us(50, 500), func() {
		if l.core == nil {
			return
		}
		k.open[a.ID] = a
		k.all = append(k.all, a)
		if k.build == "stale read" && a.read {
			k.stored(l, a.StoreCommand, store.Entry{}, nil)
			return
		}
		c := cluster.Command{Store: &a.StoreCommand}.Encode()
		_ = l.core.Propose(c)
		if k.build == "applied twice" {
			_ = l.core.Propose(c)
		}
		l.pumpRaft()
	})
}

// stored hears from every node what a command did there.
func (k *storeClients) stored(l *container, c cluster.StoreCommand, e store.Entry, err error) {
	a := k.open[c.ID]
	if a == nil || a.read && l != a.on {
		return
	}
	if a.read {
		e, err = l.fsm.Store.Get(a.key)
	}
	if !a.known {
		a.known, a.ended, a.entry, a.err = true, k.w.now, e, fmt.Sprint(err)
	}
	if l == a.on {
		delete(k.open, c.ID)
		l.after(byAgent, k.w.us(50, 500), a.done)
	}
}

// expire imitates the expiry loop of the store on a node.
func (k *storeClients) expire(n *node, last *container, x *store.Expiry) {
	l := n.life
	if l != last {
		x = &store.Expiry{}
	}
	k.w.after(100*time.Millisecond, func() { k.expire(n, l, x) })
	if l == nil || l.core == nil || l.silent() {
		return
	}
	due, _ := x.Due(&l.fsm.Store, l.localTime())
	for _, c := range due {
		if l.core.Role().Self != raft.Leader {
			continue
		}
		for _, put := range k.all {
			if age := k.w.now - put.at; put.entry.Version == *c.If && !put.Delete && !put.read && age < time.Duration(put.TTLMS)*98/100*time.Millisecond {
				k.early = append(k.early, fmt.Sprintf("%s after %s of %d ms", c.Key, age, put.TTLMS))
			}
		}
		k.id++
		c.ID = k.id
		k.ask(l, &storeRequest{StoreCommand: c, key: c.Key, done: func() { k.gone++ }})
	}
}

// modelKey is a key as the model knows it.
type modelKey struct {
	value         string
	version, last uint64
}

// keyModel is the sequential specification of one key.
var keyModel = porcupine.Model{
	Partition: func(all []porcupine.Operation) [][]porcupine.Operation {
		keys := map[string][]porcupine.Operation{}
		for _, o := range all {
			key := o.Input.(*storeRequest).key
			keys[key] = append(keys[key], o)
		}
		var out [][]porcupine.Operation
		for _, ops := range keys {
			out = append(out, ops)
		}
		return out
	},
	Init: func() any { return modelKey{} },
	Step: func(state, input, _ any) (bool, any) {
		s, a := state.(modelKey), input.(*storeRequest)
		refused := a.err == store.VersionError(s.version).Error() && a.entry.Version == s.version && a.entry.Value == s.value
		switch {
		case a.read && s.version == 0:
			return refused, s
		case a.read:
			return a.entry.Version == s.version && a.entry.Value == s.value, s
		case a.If != nil && *a.If != s.version, a.Delete && s.version == 0:
			return refused, s
		case a.err != "<nil>":
			return false, s
		case a.Delete:
			return a.entry.Version == s.version, modelKey{last: s.last}
		}
		v := a.entry.Version
		return v > s.last, modelKey{value: a.Value, version: v, last: v}
	},
}

// history is what was carried out. A change that no node has carried out in the end had no effect.
func (k *storeClients) history() []porcupine.Operation {
	var all []porcupine.Operation
	for _, a := range k.all {
		if a.known {
			all = append(all, porcupine.Operation{Input: a, Call: int64(a.at), Return: int64(a.ended)})
		}
	}
	return all
}

func runStoreSeed(t *testing.T, seed uint64, build string) (k *storeClients, ops int, result porcupine.CheckResult) {
	t.Helper()
	t.Run(fmt.Sprint(seed), func(t *testing.T) {
		cryptotest.SetGlobalRandom(t, seed)
		opt := Options{Seed: seed, Data: 3 + 2*int(seed%2), Clients: 1, With: []string{"kill", "split", "freeze", "kill all"}}
		plan := DrawPlan(opt)
		plan.Early = false
		w := New(opt)
		k = startStoreClients(w, build)
		if err := w.runRecovering(plan); err != nil {
			t.Fatalf("%v\n%s", err, w.Tail())
		}
		k.until = w.now
		if err := w.Run(10 * time.Second); err != nil {
			t.Fatal(err)
		}
		first := w.nodes[0].life.fsm.Store.Encode()
		for _, n := range w.nodes[1:] {
			if b := n.life.fsm.Store.Encode(); !bytes.Equal(b, first) {
				t.Errorf("%s has another store: %s, not %s", n.name, b, first)
			}
		}
		if len(k.early) > 0 {
			t.Errorf("expired early: %q", k.early)
		}
	})
	h := k.history()
	return k, len(h), porcupine.CheckOperationsTimeout(keyModel, h, time.Minute)
}

// TestKeys: whatever happens to the nodes and the network, the store is linearizable, and no key expires early
// (PROTOCOL 18.3, 18.4).
func TestKeys(t *testing.T) {
	ops, gone := 0, 0
	for seed := uint64(1); seed <= 24; seed++ {
		k, n, result := runStoreSeed(t, seed, "")
		if result != porcupine.Ok {
			t.Errorf("seed %d: the history of %d requests is %s", seed, n, result)
		}
		ops, gone = ops+n, gone+k.gone
	}
	if gone == 0 {
		t.Error("no key has expired")
	}
	t.Logf("%d requests, %d keys have expired", ops, gone)
}

// TestKeysChecker: the check finds builds that are broken.
func TestKeysChecker(t *testing.T) {
	for _, build := range []string{"stale read", "applied twice"} {
		found := uint64(0)
		for seed := uint64(1); seed <= 8 && found == 0; seed++ {
			if _, _, result := runStoreSeed(t, seed, build); result == porcupine.Illegal {
				found = seed
			}
		}
		if found == 0 {
			t.Errorf("%s: not found", build)
		}
		t.Logf("%s: found with seed %d", build, found)
	}
}
