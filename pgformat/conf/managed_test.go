// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"strings"
	"testing"
)

func TestSyncNames(t *testing.T) {
	for _, c := range []struct {
		names []string
		k     int
		want  string
	}{
		{nil, 0, ""},
		{[]string{"pg1.3f.e1", `q"x`}, 1, `ANY 1 ("pg1.3f.e1", "q""x")`},
		{[]string{"a"}, 0, "error"},
		{nil, 1, "error"},
		{[]string{"a"}, 2, "error"},
		{[]string{""}, 1, "error"},
	} {
		got, err := SyncNames(c.names, c.k)
		if err != nil {
			got = "error"
		}
		if got != c.want {
			t.Errorf("%v %d: got %s, want %s", c.names, c.k, got, c.want)
		}
	}
}

// TestLogicalSlots: with wal_level=logical, consumers wait for a standby whenever commits do. Other servers get none of
// these settings.
func TestLogicalSlots(t *testing.T) {
	p := ManagedParams{Version: 17, SyncNames: []string{"b"}, SyncK: 1, SyncCommit: "on", User: map[string]string{"wal_level": "LOGICAL"}}
	managed := func(change func(*ManagedParams)) string {
		q := p
		change(&q)
		s, err := Managed(q)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	for _, c := range []struct {
		what   string
		change func(*ManagedParams)
		want   []string
		not    string
	}{
		{"nobody streams", func(*ManagedParams) {}, []string{"synchronized_standby_slots = '" + PlaceholderStandby + "'\n", "sync_replication_slots = 'off'\n"}, "hot_standby_feedback"},
		{"not the primary", func(q *ManagedParams) { q.SyncNames = []string{PlaceholderStandby} }, []string{"synchronized_standby_slots = ''\n"}, "slots = '" + PlaceholderStandby},
		{"one streams", func(q *ManagedParams) { q.Awaited = []string{"pgq_1"} }, []string{"synchronized_standby_slots = 'pgq_1'\n"}, PlaceholderStandby},
		{"commits wait for nobody", func(q *ManagedParams) { q.SyncNames, q.SyncK = nil, 0 }, []string{"synchronized_standby_slots = ''\n"}, PlaceholderStandby},
		{"a standby", func(q *ManagedParams) { q.CopySlots, q.Feedback = true, true }, []string{"sync_replication_slots = 'on'\n", "hot_standby_feedback = 'on'\n"}, "sync_replication_slots = 'off'"},
		{"wal_level=replica", func(q *ManagedParams) { q.User = nil }, nil, "standby_slots"},
		{"an older version", func(q *ManagedParams) { q.Version = 16 }, nil, "standby_slots"},
	} {
		got := managed(c.change)
		for _, w := range c.want {
			if !strings.Contains(got, w) {
				t.Errorf("%s: there is no %q in\n%s", c.what, w, got)
			}
		}
		if strings.Contains(got, c.not) {
			t.Errorf("%s: %s is in\n%s", c.what, c.not, got)
		}
	}
}

// TestPromotionDoesNotSleep: a promotion has a primary's settings, but Postgres must still poll for WAL as often as a
// standby (PROTOCOL 12.2).
func TestPromotionDoesNotSleep(t *testing.T) {
	for promoting, zero := range map[bool]*bool{true: new(bool), false: nil} {
		text, err := Managed(ManagedParams{Version: 18, SyncCommit: "on", SlotName: "s", WALInitZero: zero})
		if err != nil || strings.Contains(text, "wal_retrieve_retry_interval = '10ms'") != promoting {
			t.Errorf("promoting %t: %v\n%s", promoting, err, text)
		}
	}
}

// TestReceiverTimeout: on a primary it counts for subscriptions, whose publisher may be silent for 30 s.
func TestReceiverTimeout(t *testing.T) {
	for _, c := range []struct {
		recovery, ours bool
		user           string
	}{{true, true, ""}, {true, false, "1min"}, {false, false, ""}} {
		text, err := Managed(ManagedParams{SyncCommit: "on", Recovery: c.recovery, User: map[string]string{"wal_receiver_timeout": c.user}})
		if err != nil || strings.Contains(Main(MainParams{})+text, "wal_receiver_timeout") != c.ours {
			t.Errorf("%+v: %v\n%s", c, err, text)
		}
	}
}

// TestManagedByVersion: Postgres 19 has logical slots with any wal_level, and twice the default of locks.
func TestManagedByVersion(t *testing.T) {
	for version, on19 := range map[int]bool{18: false, 19: true} {
		text, err := Managed(ManagedParams{Version: version, SyncCommit: "on", Limits: map[string]int{MaxLocks: 100}})
		if err != nil || strings.Contains(text, "synchronized_standby_slots") != on19 || strings.Contains(text, MaxLocks) == on19 {
			t.Errorf("on %d: %v\n%s", version, err, text)
		}
	}
}
