// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgformat/guc"
)

func TestRenderGolden(t *testing.T) {
	off := false
	managed, err := Managed(ManagedParams{
		Version: 15, SyncNames: []string{PlaceholderStandby}, SyncK: 1, SyncCommit: "on",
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

// TestSmallVolume: WAL may fill a tenth of it. What the user chose stays, but initdb writes the preset 1GB into
// everybody's file.
func TestSmallVolume(t *testing.T) {
	for _, c := range []struct {
		disk  uint64
		given string
		want  string
	}{
		{0, "1GB", ""}, {20 << 30, "1GB", ""}, {5 << 30, "1GB", "512MB"}, {5 << 30, "", "512MB"}, {5 << 30, "2GB", ""}, {600 << 20, "1GB", "80MB"},
	} {
		got := Main(MainParams{UserFile: "/u", ManagedFile: "/m", Disk: c.disk, User: map[string]string{"max_wal_size": c.given}})
		_, after, _ := strings.Cut(got, "include '/u'")
		if c.want == "" && strings.Contains(got, "max_wal_size") || c.want != "" && !strings.Contains(after, "max_wal_size = '"+c.want+"'\n") {
			t.Errorf("a volume of %d MB and %q: want %q in\n%s", c.disk>>20, c.given, c.want, got)
		}
	}
}

func TestNameWithTwoDots(t *testing.T) {
	if text := Main(MainParams{CommandLine: []guc.Setting{{Name: "app.settings.key", Value: "x"}}}); strings.Contains(text, "app.settings") {
		t.Errorf("Postgres cannot read this:\n%s", text)
	}
}
