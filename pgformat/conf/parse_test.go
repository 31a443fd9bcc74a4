// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgformat/guc"
)

func TestParse(t *testing.T) {
	text := "# c\nport = 5433\nShared_Buffers=128MB # x\nlog_line_prefix '%m \\'x\\' ''y'' \\101\\n'\n" +
		"a.b = on\nbroken = 'x\nwork_mem\nx = 1 2\n\ninclude 'f.conf'\n"
	got, bad := Parse(text)
	want := []guc.Setting{
		{Name: "port", Value: "5433"},
		{Name: "shared_buffers", Value: "128MB"},
		{Name: "log_line_prefix", Value: "%m 'x' 'y' A\n"},
		{Name: "a.b", Value: "on"},
		{Name: "include", Value: "f.conf"},
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if len(bad) != 3 {
		t.Errorf("bad lines: %v", bad)
	}
}

func FuzzQuote(f *testing.F) {
	f.Add("it's \\ a\nline\r")
	f.Add("")
	f.Fuzz(func(t *testing.T, v string) {
		if strings.ContainsRune(v, 0) {
			return
		}
		got, bad := Parse(Line("x", v))
		if len(bad) != 0 || len(got) != 1 || got[0].Value != v {
			t.Errorf("%q came back as %v %v", v, got, bad)
		}
	})
}

func FuzzParse(f *testing.F) {
	f.Add("a = 'b\\")
	f.Add("synchronous_commit = off\nx=1")
	f.Fuzz(func(t *testing.T, text string) {
		Parse(text)
		out, removed := StripManaged(text)
		if len(removed) == 0 && out != text {
			t.Errorf("changed without removing")
		}
		if again, more := StripManaged(out); len(more) != 0 || again != out {
			t.Errorf("strip is not idempotent: %v", more)
		}
	})
}

func TestStripManaged(t *testing.T) {
	in := "# Do not edit\nwork_mem = '1MB'\nSYNCHRONOUS_COMMIT = 'off'\nprimary_conninfo = 'host=x'\nwal_level = 'minimal'\nmax_wal_senders = '0'\nmax_replication_slots = '5'\n"
	out, removed := StripManaged(in)
	if out != "# Do not edit\nwork_mem = '1MB'\nmax_replication_slots = '5'\n" || len(removed) != 4 || removed[1].Value != "host=x" {
		t.Errorf("got %q, %v", out, removed)
	}
}
