// SPDX-License-Identifier: Apache-2.0

package addressbook

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
)

func open(file string, hosts ...string) *Book {
	b := &Book{}
	b.Open(file, hosts, slog.New(slog.DiscardHandler))
	return b
}

func TestDamagedFileIsReplaced(t *testing.T) {
	for _, text := range []string{"", "null", `{"a":`, `{"nodes":{"x":"nowhere","y":7,"?":"10.0.0.9:1"}}`} {
		file := filepath.Join(t.TempDir(), "addresses.json")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		b := open(file)
		b.Set("a", "10.0.0.1:7432")
		b.Set("b", "10.0.0.2:7432")
		b.Set("a", "[fd00::1]:7432")
		b.Set("b", "")
		b.Flush()
		if got := fmt.Sprint(open(file).All()); got != "map[a:[fd00::1]:7432]" {
			t.Errorf("after %q: %s", text, got)
		}
	}
}

func TestFailedWriteIsRepeated(t *testing.T) {
	file := filepath.Join(t.TempDir(), "later", "addresses.json")
	b := open(file)
	b.Set("a", "10.0.0.1:7432")
	b.Flush()
	if err := os.Mkdir(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	b.Set("a", "10.0.0.1:7432")
	if b.Flush(); len(open(file).All()) != 1 {
		t.Error("the next link did not save the address")
	}
}

func TestOtherConfigurationForgets(t *testing.T) {
	file := filepath.Join(t.TempDir(), "addresses.json")
	b := open(file, "a.east", "b.east")
	b.Set("a", "10.0.0.1:7432")
	b.Flush()
	if same, other := open(file, "b.east", "a.east").All(), open(file, "a.west", "b.west").All(); len(same) != 1 || len(other) != 0 {
		t.Errorf("with the same hosts %v, with others %v", same, other)
	}
	if got := fmt.Sprint(withStaticAddresses([]string{"b", "a"}, "172.18.0.2 db # a\n\n10.0.0.2\tx B\r\n")); got != "[a b b=10.0.0.2]" {
		t.Error(got)
	}
}
