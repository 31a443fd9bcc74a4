// SPDX-License-Identifier: Apache-2.0

package node

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	keys "github.com/pgquorum/pgquorum/cluster/store"
)

// TestStoreRoundTrip: keys that do not expire reach another cluster's store, where a client's newer value stays.
func TestStoreRoundTrip(t *testing.T) {
	var from, to keys.Store
	index := uint64(0)
	apply := func(s *keys.Store, c cluster.StoreCommand) (keys.Entry, error) {
		index++
		return s.Apply(index, c)
	}
	put := func(s *keys.Store, key, value string, ttl int64) {
		if _, err := apply(s, cluster.StoreCommand{Key: key, Value: value, TTLMS: ttl}); err != nil {
			t.Fatal(err)
		}
	}
	log, now := slog.New(slog.DiscardHandler), time.Now()
	c := storeCopy{store: &from, file: filepath.Join(t.TempDir(), "store.json"), log: log}
	put(&from, "colour", "blue", 0)
	first := c.refresh(now, time.Second)
	if put(&from, "lock", "pg1", 1000); c.refresh(now, 0) != first {
		t.Error("a key that expires causes a copy")
	}
	if put(&from, "size", "7", 0); c.refresh(now, time.Second) != first || c.refresh(now.Add(time.Second), time.Second) == first {
		t.Error("a change is not copied after the interval, or before it")
	}

	put(&to, "size", "8", 0)
	service, closed := keys.NewService(&to, 1), "no majority"
	service.Closed = func() string { return closed }
	service.Propose = func(c cluster.StoreCommand) error {
		e, err := apply(&to, c)
		service.Applied(c, e, err)
		return nil
	}
	if putRestoredKeys(t.Context(), service, c.file, log) {
		t.Fatal("done without a majority")
	}
	closed = ""
	done := putRestoredKeys(t.Context(), service, c.file, log)
	if got := to.List(""); !done || len(got) != 2 || got[0].Value != "blue" || got[1].Value != "8" {
		t.Errorf("restored: %+v", got)
	}
	if _, err := os.Stat(c.file); err == nil {
		t.Error("the next start would restore the keys again")
	}
}
