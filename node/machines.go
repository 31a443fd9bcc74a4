// SPDX-License-Identifier: Apache-2.0

package node

import (
	"encoding/json"
	"os"
	"slices"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
)

// maxKnownMachines bounds the book, in which every volume that has ever linked would have an entry.
const maxKnownMachines = 64

// machineBook remembers what each peer has called its machine, because the status needs that most when the peer is away
// (PROTOCOL 9.16.b). It is only for people, so nothing waits for its file, and the loss of that is no error.
type machineBook struct {
	mu    sync.Mutex
	known []knownMachine // the one that has linked last comes last

	file   string
	saveMu sync.Mutex
	saves  sync.WaitGroup
}

type knownMachine struct {
	Node    cluster.Incarnation `json:"incarnation"`
	Machine string              `json:"machine"`
}

// open reads a file, and keeps it current from then on. Call it before any link is up.
func (b *machineBook) open(file string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.file = file
	text, _ := os.ReadFile(file)
	if json.Unmarshal(text, &b.known) != nil {
		b.known = nil
	}
}

// learn records what a peer has said. An empty machine means that it has none.
func (b *machineBook) learn(node cluster.Incarnation, machine string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	former := ""
	if i := slices.IndexFunc(b.known, func(k knownMachine) bool { return k.Node == node }); i >= 0 {
		former = b.known[i].Machine
		b.known = slices.Delete(b.known, i, i+1)
	}
	if machine != "" {
		b.known = append(b.known, knownMachine{node, machine})
		b.known = b.known[max(0, len(b.known)-maxKnownMachines):]
	}
	if machine != former {
		b.saves.Go(b.save)
	}
}

func (b *machineBook) all() map[cluster.Incarnation]string {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := map[cluster.Incarnation]string{}
	for _, k := range b.known {
		all[k.Node] = k.Machine
	}
	return all
}

func (b *machineBook) save() {
	b.saveMu.Lock()
	defer b.saveMu.Unlock()
	b.mu.Lock()
	text, err := json.Marshal(b.known)
	b.mu.Unlock()
	if err == nil {
		_ = durable.Rewrite(b.file, text)
	}
}
