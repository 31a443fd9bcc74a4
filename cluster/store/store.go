// SPDX-License-Identifier: Apache-2.0

package store

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Each node has a copy of the key-value store in memory, to which it applies the commands of the raft log. All copies
// must stay equal, so nothing here reads a clock: even an expired key is removed by a command (expiry.go). A key's
// version comes from the log index of its put, and a command may demand a version, which gives clients a
// compare-and-swap (PROTOCOL 18.2).

// Bounds of the store.
const (
	MaxKey       = 255
	MaxValue     = 16 << 10
	MaxTotalSize = 1 << 20
	MaxTTL       = 10 * 365 * 24 * time.Hour
	keyOverhead  = 64 // accounted per key: many short keys need memory too
)

// ErrFull refuses a put. Nothing was changed.
var ErrFull = errors.New("the store is full, it holds 1 MB: delete keys first")

// VersionError refuses a command because of the version that the key has; zero: there is no such key. Nothing was changed.
type VersionError uint64

func (v VersionError) Error() string {
	if v == 0 {
		return "there is no such key"
	}
	return fmt.Sprintf("the key has version %d", uint64(v))
}

// Entry is a key with its value.
type Entry struct {
	Key     string `json:"key"`
	Value   string `json:"value"`
	Version uint64 `json:"version"`          // grows with every put, of any key; zero: the key is gone
	TTLMS   int64  `json:"ttl_ms,omitempty"` // as it was put
}

// Store is one node's copy. The zero value is empty. All methods may be called from any goroutine.
type Store struct {
	mu      sync.RWMutex
	entries map[string]Entry
	size    int
	base    uint64        // is added to an index of the log to make a version
	changed chan struct{} // closed at the next change; nil: no waiter
}

// Apply applies the command at an index of the log. An error means that it changed nothing, and is the same on every
// node. The entry is what was put or deleted, or the existing one if the command was refused.
func (s *Store) Apply(index uint64, c cluster.StoreCommand) (Entry, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old, there := s.entries[c.Key]
	e := Entry{Key: c.Key, Value: c.Value, Version: s.base + index, TTLMS: c.TTLMS}
	size := s.size - old.size()
	switch {
	case c.Key == "": // a read barrier, which only has to pass through the log
		return Entry{}, nil
	case c.If != nil && *c.If != old.Version, c.Delete && !there:
		return old, VersionError(old.Version)
	case c.Delete:
		delete(s.entries, c.Key)
		e = old
	case size+e.size() > MaxTotalSize:
		return old, ErrFull
	default:
		if s.entries == nil {
			s.entries = map[string]Entry{}
		}
		s.entries[c.Key] = e
		size += e.size()
	}
	s.size = size
	s.wake()
	return e, nil
}

func (e Entry) size() int {
	if e.Version == 0 {
		return 0
	}
	return len(e.Key) + len(e.Value) + keyOverhead
}

func (s *Store) wake() {
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}

// Changed returns a channel that is closed at the next change.
func (s *Store) Changed() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	return s.changed
}

// Get returns a key as this node knows it.
func (s *Store) Get(key string) (Entry, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if e, there := s.entries[key]; there {
		return e, nil
	}
	return Entry{}, VersionError(0)
}

// List returns the keys that begin with a prefix, sorted.
func (s *Store) List(prefix string) []Entry {
	return s.list(func(e Entry) bool { return strings.HasPrefix(e.Key, prefix) })
}

func (s *Store) list(want func(Entry) bool) []Entry {
	all := []Entry{}
	s.mu.RLock()
	for _, e := range s.entries {
		if want(e) {
			all = append(all, e)
		}
	}
	s.mu.RUnlock() // sorting takes long, and raft's goroutine may want to apply the next command
	slices.SortFunc(all, func(a, b Entry) int { return strings.Compare(a.Key, b.Key) })
	return all
}

// snapshot is the store's format in a raft snapshot.
type snapshot struct {
	Base    uint64  `json:"base,omitempty"`
	Entries []Entry `json:"entries,omitempty"`
}

// Encode returns the whole store; nil: there is nothing in it.
func (s *Store) Encode() []byte {
	n := s.snapshot()
	if n.Base == 0 && len(n.Entries) == 0 {
		return nil
	}
	return n.encode()
}

func (s *Store) snapshot() snapshot {
	all := s.list(func(Entry) bool { return true })
	s.mu.RLock()
	defer s.mu.RUnlock()
	return snapshot{Base: s.base, Entries: all}
}

func (n snapshot) encode() []byte {
	b, err := json.Marshal(n)
	if err != nil {
		panic(fmt.Sprintf("encode the store: %v", err)) // cannot happen: there are only plain values
	}
	return b
}

// recoveryVersionGap is how far versions jump when a cluster is recovered: its log restarts, and clients may have seen
// higher versions than this node (PROTOCOL 18.6).
const recoveryVersionGap = 1 << 40

// Recovered returns the encoded store for the cluster that one surviving node founds, after this one has lost its
// majority.
func (s *Store) Recovered() []byte {
	n := s.snapshot()
	n.Base += recoveryVersionGap
	return n.encode()
}

// Restore replaces everything by what Encode has returned.
func (s *Store) Restore(b []byte) error {
	var n snapshot
	if len(b) > 0 {
		if err := json.Unmarshal(b, &n); err != nil {
			return fmt.Errorf("decode the store: %w", err)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.entries, s.size, s.base = make(map[string]Entry, len(n.Entries)), 0, n.Base
	for _, e := range n.Entries {
		s.entries[e.Key] = e
		s.size += e.size()
	}
	s.wake()
	return nil
}
