// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"maps"
	"net/netip"
	"testing"
)

// TestNeededLimits: a standby gets through WAL that raises and lowers limits in turn, although each start replays it from
// the beginning. Afterwards a restart lowers them.
func TestNeededLimits(t *testing.T) {
	limits := func(connections, prepared int) map[string]int {
		return map[string]int{"max_connections": connections, "max_prepared_transactions": prepared}
	}
	changes, control := []map[string]int{limits(300, 0), limits(100, 0), limits(100, 10)}, limits(100, 0)
	var running map[string]int
	for starts, replayed := 0, 0; replayed < len(changes); starts++ {
		if starts == 5 {
			t.Fatalf("it still exits with %v", running)
		}
		running = NeededLimits(18, nil, running, control)
		replayed = 0
		for _, control = range changes {
			if control["max_connections"] > running["max_connections"] || control["max_prepared_transactions"] > running["max_prepared_transactions"] {
				break
			}
			replayed++
		}
	}
	if got := NeededLimits(18, nil, running, control); !maps.Equal(got, control) {
		t.Errorf("the next start has %v", got)
	}
}

func TestUnheardAddress(t *testing.T) {
	reached := []netip.Addr{netip.MustParseAddr("10.0.0.2")}
	for list, heard := range map[string]bool{
		"*": true, "0.0.0.0": true, "localhost, 10.0.0.2": true, "db.example": true, "localhost,192.168.1.2": false, "::": false, "": false,
	} {
		set := map[string]string{"listen_addresses": list}
		if (UnheardAddress(set, nil, reached) == "") != heard || (UnheardAddress(nil, set, reached) == "") != heard {
			t.Errorf("%q: %q", list, UnheardAddress(set, set, reached))
		}
	}
}
