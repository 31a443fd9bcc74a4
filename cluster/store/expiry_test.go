// SPDX-License-Identifier: Apache-2.0

package store

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestExpiry: a key expires one TTL after this node first saw it, and each put restarts the TTL.
func TestExpiry(t *testing.T) {
	var s Store
	var x Expiry
	scan := func(now int, want string, wantNext int) {
		t.Helper()
		due, next := x.Due(&s, time.Duration(now)*time.Second)
		var got []string
		for _, c := range due {
			if !c.Delete {
				t.Errorf("%+v is no delete", c)
			}
			got = append(got, fmt.Sprint(c.Key, *c.If))
		}
		if strings.Join(got, " ") != want || next != time.Duration(wantNext)*time.Second {
			t.Errorf("after %d s: %q are due and the next at %s; want %q, %d s", now, got, next, want, wantNext)
		}
	}
	scan(0, "", 0)
	_, _ = s.Apply(1, put("stays", ""))
	_, _ = s.Apply(2, cluster.StoreCommand{Key: "a", TTLMS: 10000})
	scan(100, "", 110)
	_, _ = s.Apply(3, cluster.StoreCommand{Key: "b", TTLMS: 5000})
	scan(104, "", 109)
	_, _ = s.Apply(4, cluster.StoreCommand{Key: "a", TTLMS: 10000})
	scan(109, "b3", 110)
	scan(110, "b3", 111) // the proposal may have been lost
	_, _ = s.Apply(5, cluster.StoreCommand{Key: "b", Delete: true})
	scan(118, "", 119)
	scan(119, "a4", 120)
	for i := range 100 {
		_, _ = s.Apply(uint64(10+i), cluster.StoreCommand{Key: fmt.Sprint(i), TTLMS: 1})
	}
	x.Due(&s, 200*time.Second)
	if due, next := x.Due(&s, 201*time.Second); len(due) != maxExpiryBatch || next > 201*time.Second {
		t.Errorf("of 100 keys, %d are due at once, and the others at %s", len(due), next)
	}
}
