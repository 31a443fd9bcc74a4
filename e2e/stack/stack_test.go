// SPDX-License-Identifier: Apache-2.0

package stack

import (
	"os"
	"path/filepath"
	"testing"
)

func TestSecretIsMadeOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "new", "secret")
	for _, value := range []string{"first", "second"} {
		if err := ensureSecret(path, value); err != nil {
			t.Fatal(err)
		}
	}
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if string(b) != "first\n" {
		t.Fatalf("secret is %q, want the first one", b)
	}
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if info.Mode().Perm() != 0o600 {
		t.Fatalf("mode of the secret is %v", info.Mode())
	}
}

func TestDSN(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "postgres_password"), []byte("p@ss\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := &Stack{opt: Options{Secrets: dir, Port: 1}, nodes: []string{"pg1", "pg2", "pg3"}}
	for want, make := range map[string]func() (string, error){
		"127.0.0.1:1/postgres": s.Address,
		"127.0.0.1:5/postgres": s.ReadAddress,
		"127.0.0.1:2,127.0.0.1:3,127.0.0.1:4/postgres?target_session_attrs=read-write&connect_timeout=2": s.DSN,
	} {
		dsn, err := make()
		if err != nil {
			t.Fatal(err)
		}
		if want := "postgresql://postgres:p%40ss@" + want; dsn != want {
			t.Errorf("dsn is %s, want %s", dsn, want)
		}
	}
	s.opt.Lab = lab{}
	if dsn, err := s.DSN(); err != nil || dsn != "postgresql://postgres:p%40ss@pg1,pg2,pg3/postgres?target_session_attrs=read-write&connect_timeout=2" {
		t.Errorf("on machines, dsn is %s (%v)", dsn, err)
	}
	if _, err := s.NodeDSN("pg9"); err == nil {
		t.Fatal("a node that is not there has a dsn")
	}
}

func TestRedundant(t *testing.T) {
	two := []Member{{Name: "pg1", Role: "primary"}, {Name: "pg2", Streaming: true}, {Name: "pg3", Streaming: true}}
	tests := []struct {
		name string
		st   Status
		ok   bool
	}{
		{"all stream", Status{Primary: "pg1", Redundant: true, Members: two}, true},
		{"no primary", Status{Redundant: true, Members: two}, false},
		{"cluster says no", Status{Primary: "pg1", Members: two}, false},
		{"one does not stream", Status{Primary: "pg1", Redundant: true, Members: two[:2]}, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if err := tt.st.CheckRedundant(3); (err == nil) != tt.ok {
				t.Fatalf("got %v, want ok %t", err, tt.ok)
			}
		})
	}
}

// A node that is cut off names the primary of an epoch that is over.
func TestBetter(t *testing.T) {
	cut, now, none := Status{Primary: "pg1", Epoch: 3}, Status{Primary: "pg2", Epoch: 4}, Status{Epoch: 5}
	for _, pair := range [][2]Status{{now, cut}, {now, none}, {cut, none}} {
		if !pair[0].newerThan(pair[1]) || pair[1].newerThan(pair[0]) {
			t.Fatalf("%+v shall be better than %+v", pair[0], pair[1])
		}
	}
}

type lab struct{}

func (lab) Socket(machine string) string  { return machine }
func (lab) Address(machine string) string { return machine }
