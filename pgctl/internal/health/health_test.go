// SPDX-License-Identifier: Apache-2.0

package health

import (
	"context"
	"slices"
	"strings"
	"testing"
)

// Retained WAL is reported when nothing consumes it and it is large for this disk.
func TestRetainedWAL(t *testing.T) {
	const gb, slot, ours = 1 << 30, "reports", "pgq_0123456789abcdef"
	for _, c := range []struct {
		slot, kept, archive string
		free                uint64
		want                string
	}{
		{slot, "1073741824", "0", 900 * gb, "1024 MB of WAL are retained for the inactive replication slot reports"},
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
	rows     map[string][][]string
	fails    string
	free     uint64
	settings map[string]string
}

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

func TestEveryCheckRunsSomewhere(t *testing.T) {
	for _, c := range All() {
		if !c.OnPrimary && !c.OnStandby {
			t.Errorf("%s needs OnPrimary or OnStandby", c.Code)
		}
	}
}
