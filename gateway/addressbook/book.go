// SPDX-License-Identifier: Apache-2.0

package addressbook

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
)

// Nodes are configured by name, but a name may stop resolving while its node still runs. So the address at which each
// node was last reached is remembered, also across a restart, and is dialled when the name fails (PROTOCOL 9.16).

// Book maps names to IP addresses with ports. An entry is only a place to look, so nothing waits for the file, and its
// loss is no error. The zero value has no file.
type Book struct {
	mu      sync.Mutex
	entries map[cluster.NodeName]string
	unsaved bool // the last write failed, so the next Set tries again

	file       string
	configured []string // the hosts for which the entries are valid; see Open
	log        *slog.Logger
	saveMu     sync.Mutex
	saves      sync.WaitGroup
}

// stored is the content of the file.
type stored struct {
	Configured []string                    `json:"configured"`
	Nodes      map[cluster.NodeName]string `json:"nodes"`
}

// Open reads a file, and keeps it current from then on. Call it before any other method.
//
// hosts are the configured ones of the other nodes. If an operator has changed them, the file does not count: a gateway that
// was pointed at another cluster, or a copy of a volume, must not find its way back.
func (b *Book) Open(file string, hosts []string, log *slog.Logger) {
	table, _ := os.ReadFile("/etc/hosts") // it is optional
	b.file, b.log, b.configured = file, log, withStaticAddresses(hosts, string(table))
	var s stored
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if slices.Equal(s.Configured, b.configured) {
		b.entries = s.Nodes
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("could not read the last known addresses of the nodes", "file", file, "err", err)
	}
	maps.DeleteFunc(b.entries, func(name cluster.NodeName, address string) bool {
		_, err := netip.ParseAddrPort(address)
		return err != nil || !name.Valid()
	})
}

// withStaticAddresses returns the hosts, and what a table like /etc/hosts says of them.
func withStaticAddresses(hosts []string, table string) []string {
	all := slices.Clone(hosts)
	for line := range strings.Lines(strings.ToLower(table)) {
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		for i, name := range words {
			if i > 0 && slices.Contains(hosts, name) {
				all = append(all, name+"="+words[0])
			}
		}
	}
	slices.Sort(all)
	return all
}

// All returns a copy of the entries.
func (b *Book) All() map[cluster.NodeName]string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return maps.Clone(b.entries)
}

// Set records where a node has authenticated itself, or forgets it if address is empty. It returns the former entry.
func (b *Book) Set(name cluster.NodeName, address string) (former string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.entries == nil {
		b.entries = map[cluster.NodeName]string{}
	}
	former, b.entries[name] = b.entries[name], address
	if address == "" {
		delete(b.entries, name)
	}
	if b.file != "" && (former != address || b.unsaved) {
		b.saves.Go(b.save)
	}
	return former
}

// Flush waits for the writes that have begun. No Set may run meanwhile.
func (b *Book) Flush() { b.saves.Wait() }

func (b *Book) save() {
	b.saveMu.Lock()
	defer b.saveMu.Unlock()
	text, err := json.Marshal(stored{b.configured, b.All()})
	if err == nil {
		err = durable.Rewrite(b.file, text)
	}
	b.mu.Lock()
	known := b.unsaved
	b.unsaved = err != nil
	b.mu.Unlock()
	if err != nil && !known {
		b.log.Info("the addresses of the nodes will not be remembered after a restart", "err", err)
	}
}
