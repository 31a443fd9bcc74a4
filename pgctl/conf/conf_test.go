// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/guc"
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

func TestParseArgs(t *testing.T) {
	a, err := ParseArgs([]string{
		"-D", "/etc/postgresql", "-c", "work_mem=7MB", "-ep5433", "--jit=off",
		"--config-file=/x/c.conf", "-k", "/run/x",
		"-c", "fsync=on", "--full-page-writes=TRUE", "-chot_standby=1", "-c", "wal_log_hints=yes", "-c", "recovery_min_apply_delay=0ms", // what holds anyway
	})
	if err != nil {
		t.Fatal(err)
	}
	if a.DataDir != "/etc/postgresql" || a.ConfigFile != "/x/c.conf" {
		t.Errorf("got %+v", a)
	}
	if got := strings.Join(a.Keep, " "); got != "-c work_mem=7MB -e -p 5433 -c jit=off -k /run/x" {
		t.Errorf("kept %s", got)
	}
	if got := fmt.Sprint(a.Settings); got != "[{work_mem 7MB} {port 5433} {jit off} {unix_socket_directories /run/x}]" {
		t.Errorf("settings %s", got)
	}
	if _, err := ParseArgs([]string{"-c", "work_mem=7MB", "-F"}); err == nil {
		t.Error("an option that is refused was taken")
	}
}

type mapSource map[string]string

func (m mapSource) ReadFile(p string) ([]byte, error) {
	if s, ok := m[p]; ok {
		return []byte(s), nil
	}
	return nil, os.ErrNotExist
}

func (m mapSource) List(dir string) (out []string, err error) {
	for p := range m {
		if filepath.Dir(p) == dir {
			out = append(out, filepath.Base(p))
		}
	}
	return out, nil
}

func TestLoad(t *testing.T) {
	src := mapSource{
		"/p/postgresql.conf": "port=1\ninclude 'a.conf'\ninclude_dir = 'conf.d'\ninclude_if_exists 'none'\n",
		"/p/a.conf":          "port=2\nssl=on\n",
		"/p/conf.d/1.conf":   "jit=off",
		"/p/conf.d/2.conf":   "jit=on",
		"/p/conf.d/x.txt":    "jit=broken",
		"/p/loop.conf":       "include 'loop.conf'",
	}
	got, err := Load(src, "/p/postgresql.conf")
	if err != nil || fmt.Sprint(got) != "map[jit:on port:2 ssl:on]" {
		t.Errorf("got %v, %v", got, err)
	}
	if _, err := Load(src, "/p/loop.conf"); err == nil {
		t.Error("a loop was followed")
	}
}

func TestRenderGolden(t *testing.T) {
	off := false
	managed, err := Managed(ManagedParams{
		Version: 15, SyncNames: []string{NobodyName}, SyncK: 1, SyncCommit: "on",
		Recovery: true, WALInitZero: &off, SlotName: "pgq_1",
		User: map[string]string{"wal_level": "minimal", "max_wal_senders": "40"},
	})
	if err != nil {
		t.Fatal(err)
	}
	main := Main(MainParams{
		UserFile: "/d/it's.conf", ManagedFile: "/s/managed.conf", Cert: "/s/c", Key: "/s/k",
		CommandLine: []guc.Setting{{Name: "port", Value: "1"}},
	})
	hba := HBAParams{ReplUser: "pgquorum", ReplTLS: true, From: []string{"192.0.2.7/32", "2001:db8::7/128"}, User: "host all all @list all md5 # @x\nhost all @\"my ops\" all md5\ninclude more\ninclude \"my rules.conf\"\n", UserFile: "/d/pg_hba.conf"}
	open := HBA(hba)
	hba.Closed, hba.ReplTLS, hba.LocalPassword = true, false, true
	got := "--- main\n" + main + "--- managed\n" + managed + "--- hba open\n" + open + "--- hba closed\n" + HBA(hba) +
		"--- ident\n" + Ident("postgres", "m a b\n", "/d/pg_ident.conf")
	golden := filepath.Join("testdata", "render.golden")
	if os.Getenv("REWRITE") != "" {
		if err := os.WriteFile(golden, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("rendered files differ from %s (REWRITE=1 writes it):\n%s", golden, got)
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
		{"nobody streams", func(*ManagedParams) {}, []string{"synchronized_standby_slots = '" + NobodyName + "'\n", "sync_replication_slots = 'off'\n"}, "hot_standby_feedback"},
		{"not the primary", func(q *ManagedParams) { q.SyncNames = []string{NobodyName} }, []string{"synchronized_standby_slots = ''\n"}, "slots = '" + NobodyName},
		{"one streams", func(q *ManagedParams) { q.Awaited = []string{"pgq_1"} }, []string{"synchronized_standby_slots = 'pgq_1'\n"}, NobodyName},
		{"commits wait for nobody", func(q *ManagedParams) { q.SyncNames, q.SyncK = nil, 0 }, []string{"synchronized_standby_slots = ''\n"}, NobodyName},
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

func TestTLSLeftToUser(t *testing.T) {
	p := MainParams{ManagedFile: "/m", Cert: "/c", Key: "/k", User: map[string]string{"ssl": "off"}}
	if s := Main(p); strings.Contains(s, "ssl") {
		t.Error("ssl was set over the user's")
	}
	p.User = map[string]string{"ssl_cert_file": "x"}
	if s := Main(p); !strings.Contains(s, "ssl = 'on'") || strings.Contains(s, "'/c'") {
		t.Error("the user's certificate was not used")
	}
	p.User = map[string]string{"ssl": "on"}
	if !strings.Contains(Main(p), "'/c'") {
		t.Error("with ssl=on and no certificate, Postgres does not start")
	}
	if p.CertInData = true; strings.Contains(Main(p), "'/c'") {
		t.Error("the user's server.crt was not used")
	}
}

func TestBarred(t *testing.T) {
	type settings = map[string]string
	listen := func(v string) settings { return settings{"listen_addresses": v} }
	for _, c := range []struct {
		user, started settings
		tls           bool
		peer, want    string
	}{
		{nil, nil, true, "10.0.0.2", ""},
		{listen("*"), listen("localhost, 10.0.0.1"), true, "10.0.0.2", ""},
		{listen("localhost"), nil, true, "10.0.0.2", "ALTER SYSTEM RESET"},
		{listen(`"::1" , 127.0.0.1`), nil, true, "10.0.0.2", "ALTER SYSTEM RESET"},
		{listen(""), nil, true, "10.0.0.2", "ALTER SYSTEM RESET"},
		{nil, listen("localhost"), true, "10.0.0.2", "Restart"},
		{listen("localhost"), listen("localhost"), true, "127.0.0.1", ""},
		{settings{"ssl": "off"}, nil, true, "127.0.0.1", "ssl = off"},
		{settings{"ssl": "off"}, nil, false, "10.0.0.2", ""},
		{settings{"ssl": "on"}, nil, true, "10.0.0.2", ""},
	} {
		got := Barred(c.user, c.started, c.tls, []netip.Addr{netip.MustParseAddr(c.peer)})
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

// TestSmallVolume: WAL may fill a tenth of it. What the user chose stays, but initdb writes the preset 1GB into everybody's file.
func TestSmallVolume(t *testing.T) {
	for _, c := range []struct {
		disk uint64
		said string
		want string
	}{
		{0, "1GB", ""}, {20 << 30, "1GB", ""}, {5 << 30, "1GB", "512MB"}, {5 << 30, "", "512MB"}, {5 << 30, "2GB", ""}, {600 << 20, "1GB", "80MB"},
	} {
		got := Main(MainParams{UserFile: "/u", ManagedFile: "/m", Disk: c.disk, User: map[string]string{"max_wal_size": c.said}})
		_, after, _ := strings.Cut(got, "include '/u'")
		if c.want == "" && strings.Contains(got, "max_wal_size") || c.want != "" && !strings.Contains(after, "max_wal_size = '"+c.want+"'\n") {
			t.Errorf("a volume of %d MB and %q: want %q in\n%s", c.disk>>20, c.said, c.want, got)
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

func TestNameWithTwoDots(t *testing.T) {
	if text := Main(MainParams{CommandLine: []guc.Setting{{Name: "app.settings.key", Value: "x"}}}); strings.Contains(text, "app.settings") {
		t.Errorf("Postgres cannot read this:\n%s", text)
	}
}
