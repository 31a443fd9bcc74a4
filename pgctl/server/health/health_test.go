// SPDX-License-Identifier: Apache-2.0

package health

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// Retained WAL is reported when nothing consumes it and it is large for this disk.
func TestRetainedWAL(t *testing.T) {
	const gb, slot, ours = 1 << 30, "reports", "pgq_0123456789abcdef"
	for _, c := range []struct {
		slot, kept, archive string
		free                uint64
		want                string
	}{
		{slot, "1073741824", "0", 900 * gb, "1 GB of WAL are retained for the inactive replication slot reports"},
		{slot, "104857600", "0", gb / 2, "100 MB"},
		{slot, "104857600", "0", 9 * gb, ""},
		{slot, "", "0", gb, ""},
		{ours, "1073741824", "0", gb, ""},
		{slot, "0", "67108864", 900 * gb, "64 MB of WAL are waiting to be archived"},
		{slot, "0", "33554432", gb, ""},
	} {
		l, _ := new(Checker).Run(t.Context(), server{rows: map[string][][]string{RetainedWAL.SQL: {{c.slot, c.kept}}, Archiver.SQL: {{c.archive}}}, free: c.free}, true, All()...)
		if got := l.Trouble().String(); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

type server struct {
	rows      map[string][][]string
	fails     string
	free      uint64
	settings  map[string]string
	fileError error
}

func (s server) CheckWritable(string) error { return s.fileError }

func (s server) UserSetting(name string) string { return s.settings[name] }

func (s server) FreeBytes() uint64 { return s.free }

func (s server) Query(_ context.Context, sql string) ([][]string, error) {
	if sql == s.fails {
		return nil, context.DeadlineExceeded
	}
	return s.rows[sql], nil
}

func TestRun(t *testing.T) {
	s := server{rows: map[string][][]string{
		Connections.SQL:   {{"97", "97", "secret", "secret", "90", "80", "secret", "secret", "100"}},
		Archiver.SQL:      {{"1073741824"}},
		ForgottenSlot.SQL: {{"a"}, {"b"}, {"c"}, {"d"}},
	}}
	var k Checker
	check := func(primary, fails bool, want ...string) {
		t.Helper()
		l, err := k.Run(t.Context(), s, primary, All()...)
		var got []string
		for _, p := range l {
			if got = append(got, string(p.Code)); strings.Contains(p.Public().String(), "secret") {
				t.Errorf("it is public that %s", p.Public())
			}
		}
		if !slices.Equal(got, want) || (err != nil) != fails {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
	check(false, false, "slot_forgotten", "slot_forgotten", "slot_forgotten")
	check(true, false, "connections_exhausted", "archive_command_failing")
	s.fails = Archiver.SQL
	check(true, true, "connections_exhausted", "archive_command_failing")
	s.rows[LoginLock.SQL] = [][]string{{"7", "secret", "pg_authid"}}
	check(true, false, "logins_locked", "connections_exhausted", "archive_command_failing")
	s = server{}
	check(true, false)
}

func TestUnwritableTables(t *testing.T) {
	for err, want := range map[error]bool{nil: false, syscall.ENOENT: false, syscall.EROFS: true, syscall.EPERM: true, syscall.EACCES: true} {
		s := server{rows: map[string][][]string{UnwritableTables.SQL: {{"base/5/1259"}}}, fileError: err}
		l, _ := new(Checker).Run(t.Context(), s, true, All()...)
		if (len(l) > 0) != want {
			t.Errorf("%v: %v", err, l)
		}
	}
}

func TestEveryCheckRunsSomewhere(t *testing.T) {
	for _, c := range All() {
		if !c.OnPrimary && !c.OnStandby {
			t.Errorf("%s needs OnPrimary or OnStandby", c.Code)
		}
	}
}

// The severity grows with the share of IDs that were used since a VACUUM became due.
func TestWraparound(t *testing.T) {
	for _, c := range []struct {
		kind, age, due, version string
		want                    cluster.Severity
	}{
		{"transaction", "686000000", "200000000", "180000", ""},
		{"transaction", "687000000", "200000000", "180000", cluster.SeverityWarning},
		{"transaction", "1173000000", "200000000", "180000", cluster.SeverityError},
		{"transaction", "2010000000", "2000000000", "180000", ""},
		{"transaction", "2100000000", "2000000000", "180000", cluster.SeverityError},
		{"transaction", "2145000000", "200000000", "140000", cluster.SeverityCritical},
		{"transaction", "2145000000", "200000000", "130000", cluster.SeverityError},
		{"multixact", "836000000", "400000000", "180000", ""},
		{"multixact", "1273000000", "400000000", "180000", cluster.SeverityError},
	} {
		rows := [][]string{{c.kind, c.age, c.due, "shop", c.version, "t", "", "", "", "", ""}}
		l, _ := new(Checker).Run(t.Context(), server{rows: map[string][][]string{Wraparound.SQL: rows}}, true, Wraparound)
		if got := append(l, cluster.Problem{})[0]; got.Severity != c.want {
			t.Errorf("%+v: %q: %s", c, got.Severity, got)
		}
	}
}

func TestWraparoundHolders(t *testing.T) {
	member := cluster.SlotName(0x2222)
	for want, h := range map[string]holder{
		"ROLLBACK PREPARED 'secret''s'":      {kind: "prepared", id: "secret's"},
		"pg_terminate_backend(7)":            {kind: "session", id: "7"},
		"pg_drop_replication_slot('secret')": {kind: "slot", id: "secret"},
		"Start the absent node":              {kind: "slot", id: member},
		`the standby "pg2" at`:               {kind: "feedback", id: member, name: cluster.SyncName("pg2", 0x2222, 3)},
		"autovacuum is off":                  {},
	} {
		h.name, h.place = cmp.Or(h.name, "secret"), "secret"
		p := oldestID{kind: "transaction", age: 1e9, due: 2e8, datname: "secret", holder: h}.judge()
		if !strings.Contains(p.String(), want) || strings.Contains(p.Public().String(), "secret") {
			t.Errorf("want %q, and no name in public: %s", want, p)
		}
	}
}
