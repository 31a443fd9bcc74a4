// SPDX-License-Identifier: Apache-2.0

package node

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	keys "github.com/pgquorum/pgquorum/cluster/store"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// The cluster's key-value store lives in raft's log, so no base backup of Postgres has it. This file takes it into the
// backups and out again. PID 1 keeps a JSON copy in a file, which the backup process uploads. A restore leaves such a
// file on the volume, and its keys are proposed to raft once the restored cluster has formed.

// storeCopyInterval bounds the CPU that PID 1 spends on a store that keeps changing.
const storeCopyInterval = 5 * time.Second

// storeCopy keeps the key-value store in a file, for the backup process. Keys that expire are left out: they are locks and
// leases of clients that a restored cluster does not have (PROTOCOL 18.8).
type storeCopy struct {
	store *keys.Store
	file  string
	log   *slog.Logger

	mu      sync.Mutex
	changed <-chan struct{}   // nil: the file is to be written
	at      time.Time         // of the last attempt
	sum     [sha256.Size]byte // of the file's content
	count   uint64            // how often the file was written
	warned  bool
}

// refresh writes the file if it is outdated and old enough. It returns how often it has changed.
func (c *storeCopy) refresh(now time.Time, minAge time.Duration) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case <-c.changed:
		c.changed = nil
	default:
	}
	if c.changed != nil || now.Before(c.at.Add(minAge)) {
		return c.count
	}
	c.changed, c.at = c.store.Changed(), now
	var err error
	text := encodeStore(c.store)
	if sum := sha256.Sum256(text); sum != c.sum {
		if err = durable.WriteFile(c.file, text); err == nil {
			c.sum, c.count = sum, c.count+1
		}
	}
	if err != nil {
		c.changed = nil
		if !c.warned {
			c.log.Warn("the key-value store is not backed up", "err", err)
		}
	}
	c.warned = err != nil
	return c.count
}

func encodeStore(store *keys.Store) []byte {
	values := map[string]string{}
	for _, e := range store.List("") {
		if e.TTLMS == 0 {
			values[e.Key] = e.Value
		}
	}
	text, _ := json.Marshal(values) // plain values: it cannot fail
	return text
}

func (n *node) restoredStoreFile() string {
	return filepath.Join(n.opt.Postgres.StateDir, "restored-store.json")
}

// restoreStore puts the keys of a restored backup, once the restore has succeeded.
func (n *node) restoreStore(ctx context.Context) {
	_ = poll.Until(ctx, 100*time.Millisecond, func() (bool, error) {
		st := n.fsm.State()
		return st != nil && st.Phase != cluster.PhaseBlank && putRestoredKeys(ctx, n.kv, n.restoredStoreFile(), n.log), nil
	})
}

// putRestoredKeys reports whether the file is done with. A key that exists already is a client's, or from an earlier attempt.
func putRestoredKeys(ctx context.Context, service *keys.Service, file string, log *slog.Logger) (done bool) {
	text, err := os.ReadFile(file)
	if errors.Is(err, os.ErrNotExist) {
		return true
	}
	var values map[string]string
	if err = cmp.Or(err, json.Unmarshal(text, &values)); err != nil {
		log.Warn("the key-value store is not restored", "err", err)
		return true
	}
	for key, value := range values {
		if _, err := service.Get(key); err == nil {
			continue
		}
		_, err := service.Do(ctx, cluster.StoreCommand{Key: key, Value: value, If: new(uint64(0))})
		if errors.Is(err, keys.ErrRefused) || errors.Is(err, keys.ErrInDoubt) { // the caller tries again
			return false
		}
		if _, exists := errors.AsType[keys.VersionError](err); err != nil && !exists {
			log.Warn("a key of the store is not restored", "key", key, "err", err)
		}
	}
	if len(values) > 0 {
		log.Info("the key-value store is restored", "keys", len(values))
	}
	return durable.Remove(file) == nil
}
