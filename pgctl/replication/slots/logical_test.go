// SPDX-License-Identifier: Apache-2.0

package slots

import (
	"slices"
	"strings"
	"testing"
)

// TestClassifyOnPrimary: each logical slot survives a failover, does not, or is invalidated, and the advice gives the remedy.
func TestClassifyOnPrimary(t *testing.T) {
	for _, c := range []struct {
		what      string
		slot      Logical
		version   int
		keep, end bool
		advice    string
	}{
		{"failover slot", Logical{Failover: true}, 18, true, false, ""},
		{"ordinary slot", Logical{}, 17, false, true, "could not be made a failover slot yet"},
		{"in its first snapshot", Logical{InSnapshot: true}, 18, false, true, "when the first snapshot has been read"},
		{"version without failover slots", Logical{}, 15, false, true, "Postgres 15 has no failover slots, 17 has"},
		{"invalidated", Logical{Failover: true, Lost: "wal_removed"}, 18, false, false, "is lost (wal_removed)"},
		{"temporary", Logical{Temporary: true}, 18, false, false, ""},
		{"a table is being copied", Logical{Name: "pg_16394_sync_16385_7412345678901234567"}, 18, false, false, ""},
	} {
		if c.slot.Name == "" {
			c.slot.Name = "x"
		}
		keep, end, advice := ClassifyOnPrimary([]Logical{c.slot}, c.version)
		if len(keep) == 1 != c.keep || len(end) == 1 != c.end || (len(advice) == 1) != (c.advice != "") || !strings.Contains(strings.Join(advice, ""), c.advice) {
			t.Errorf("%s: keep %v, end %v, %q", c.what, keep, end, advice)
		}
	}
}

// TestConvertible: only a slot that lasts becomes a failover slot, and only after its first snapshot (PROTOCOL 12.7.a).
func TestConvertible(t *testing.T) {
	for what, c := range map[string]struct {
		slot    Logical
		version int
		want    bool
	}{
		"ordinary":                {Logical{Name: "cdc"}, 17, true},
		"being read":              {Logical{Name: "cdc", Active: true}, 18, true},
		"no failover slots yet":   {Logical{Name: "cdc"}, 16, false},
		"a failover slot":         {Logical{Name: "cdc", Failover: true}, 18, false},
		"in its first snapshot":   {Logical{Name: "cdc", InSnapshot: true}, 18, false},
		"a table is being copied": {Logical{Name: "pg_16394_sync_16385_7412345678901234567"}, 18, false},
		"temporary":               {Logical{Name: "cdc", Temporary: true}, 18, false},
		"invalidated":             {Logical{Name: "cdc", Lost: "wal_removed"}, 18, false},
	} {
		if got := c.slot.Convertible(c.version); got != c.want {
			t.Errorf("%s: %t", what, got)
		}
	}
}

// TestNotFailoverReady: a synced slot counts once it is persistent, and while it is valid.
func TestNotFailoverReady(t *testing.T) {
	for what, c := range map[string]struct {
		have []Logical
		why  string
	}{
		"synchronized":                 {[]Logical{{Name: "x", Copy: true, Failover: true}}, ""},
		"missing":                      {[]Logical{{Name: "y", Copy: true}}, "confirmed newer changes"},
		"still temporary":              {[]Logical{{Name: "x", Copy: true, Temporary: true}}, "confirmed newer changes"},
		"it is the last primary's own": {[]Logical{{Name: "x", Failover: true}}, "confirmed newer changes"},
		"it is lost":                   {[]Logical{{Name: "x", Copy: true, Lost: "rows_removed"}}, "rows_removed"},
	} {
		names, why := NotFailoverReady([]string{"x"}, c.have)
		if slices.Equal(names, []string{"x"}) != (c.why != "") || !strings.Contains(strings.Join(why, ""), c.why) {
			t.Errorf("%s: %v, %q", what, names, why)
		}
	}
}

// TestStaleOnStandby: a standby drops what keeps Postgres from copying slots, and what would be wrong later. It never
// drops what a user may have made there.
func TestStaleOnStandby(t *testing.T) {
	for what, c := range map[string]struct {
		slot    Logical
		version int
		want    bool
	}{
		"a former failover slot":           {Logical{Failover: true}, 17, true},
		"same name as a synchronized slot": {Logical{Name: "cdc"}, 17, true},
		"a copy":                           {Logical{Failover: true, Copy: true}, 17, false},
		"perhaps a user's, on the standby": {Logical{}, 16, false},
		"unusable on 15":                   {Logical{}, 15, true},
		"active":                           {Logical{Active: true}, 15, false},
	} {
		if got := StaleOnStandby([]string{"cdc"}, []Logical{c.slot}, c.version); len(got) == 1 != c.want {
			t.Errorf("%s: %v", what, got)
		}
	}
}
