// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"slices"
	"strings"
	"testing"
)

func TestNameOf(t *testing.T) {
	for word, want := range map[string]NodeName{"pg1": "pg1", "Shop_DB_1": "shop-db-1", "_pg_": "pg", "_": "_", "": ""} {
		if got := NameOf(word); got != want {
			t.Errorf("%q is the node %q, want %q", word, got, want)
		}
	}
}

func TestNames(t *testing.T) {
	s := baseState()
	if got := s.SyncNames(s.D); !slices.Equal(got, []string{"b.0000000000000002.e2", "c.0000000000000003.e2"}) {
		t.Errorf("the primary is not in its own list: %v", got)
	}
	long := SyncName(NodeName(strings.Repeat("x", 80)), ^Incarnation(0), ^Epoch(0))
	if len(long) > 63 || !strings.HasPrefix(long, strings.Repeat("x", 24)+".") {
		t.Errorf("%d bytes: %s", len(long), long)
	}
	if SlotName(1) != "pgq_0000000000000001" {
		t.Error(SlotName(1))
	}
	if s.NameOf(0) != "nobody" || s.NameOf(99) != "former-0000000000000063" {
		t.Error(s.NameOf(0), s.NameOf(99))
	}
}
