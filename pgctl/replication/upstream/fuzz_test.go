// SPDX-License-Identifier: Apache-2.0

package upstream

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgformat/conf"
)

const space = " \t\n\v\f\r" // what isspace() of libpq's C locale takes

// libpq reads a service file as parseServiceFile of libpq does: the first group of that name, up to the next group. An
// error is one that would end the connection attempt.
func libpq(text, service string) (options []string, found bool, err string) {
	for line := range strings.Lines(text) {
		if nul := strings.IndexByte(line, 0); nul >= 0 {
			line = line[:nul]
		}
		if len(line) >= 1023 {
			return nil, found, "line too long"
		}
		line = strings.TrimLeft(strings.TrimRight(line, space), space)
		switch {
		case line == "" || line[0] == '#':
		case line[0] == '[':
			if found {
				return options, true, ""
			}
			found = strings.HasPrefix(line[1:], service+"]")
		case found:
			key, _, ok := strings.Cut(line, "=")
			if !ok || key == "service" || slices.ContainsFunc(options, func(o string) bool { return strings.HasPrefix(o, key+"=") }) {
				return options, true, "syntax error: " + line
			}
			options = append(options, line)
		}
	}
	return options, found, ""
}

// FuzzUpstreamFile: whatever the user's service file contains, libpq finds exactly our section and the user's others
// unchanged, and no value can inject another option.
func FuzzUpstreamFile(f *testing.F) {
	f.Add("junk=before\n[other]\nhost=a\n\n[pgquorum]\nhost=evil\n[third]\nport=1\n", "pg1", "secret", "pg1.00.e1")
	f.Add("  [other]\r\n# x\nhost=b", "pg1", "a b=c", "x")
	f.Add("\u00a0[other]\nhost=a\n", "pg1", "p", "a")
	f.Add("[a]\n[a]\nhost=\x00\n", "pg\n1", "p\r", " x")
	f.Add(strings.Repeat("x", 2000)+"\n[other]\nhost=a\n", strings.Repeat("n", 1200), "", "a")
	f.Add("["+strings.Repeat("x", 1100)+"]\nhost=a\n[other]\nhost=b\n", "h", "p", "a")
	f.Fuzz(func(t *testing.T, user, host, password, app string) {
		dir := t.TempDir()
		o := FileOptions{Path: filepath.Join(dir, "f"), UserFile: filepath.Join(dir, "user"), ParkingDir: "/parked", User: "repl"}
		if err := os.WriteFile(o.UserFile, []byte(user), 0o600); err != nil {
			t.Fatal(err)
		}
		file, err := NewFile(o)
		if err != nil {
			t.Fatal(err)
		}
		parked, ours := check(t, o.Path, user, map[string]string{"host": "/parked", "hostaddr": "", "password": ""}), 0
		target := Target{Addr: host, Port: 5433, Password: password, AppName: app}
		if err := file.setTarget(target); err != nil {
			if after := check(t, o.Path, user, nil); !slices.Equal(after, parked) || !file.Parked() {
				t.Fatalf("a refused target (%v) left %q", err, after)
			}
			return
		}
		for _, opt := range check(t, o.Path, user, map[string]string{"host": host, "hostaddr": host, "password": password, "application_name": app}) {
			if key, _, _ := strings.Cut(opt, "="); slices.ContainsFunc(parked, func(p string) bool { return strings.HasPrefix(p, key+"=") }) {
				ours++
			}
		}
		if ours != len(parked) {
			t.Fatalf("a target sets %d of the %d options that a parked file sets (1.8)", ours, len(parked))
		}
	})
}

func check(t *testing.T, path, user string, want map[string]string) []string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	options, found, bad := libpq(string(b), conf.Service)
	if !found || bad != "" {
		t.Fatalf("libpq finds the group: %t, error %q, in\n%q", found, bad, b)
	}
	for key, value := range want {
		if !slices.Contains(options, key+"="+value) {
			t.Fatalf("no %s=%q in %q", key, value, options)
		}
	}
	for _, service := range []string{"other", "third", "a"} {
		before, found, _ := libpq(user, service)
		after, _, _ := libpq(string(b), service)
		if _, _, bad := libpq(user, service); found && bad == "" && !slices.Equal(before, after) {
			t.Fatalf("the user's group %s was %q, is %q", service, before, after)
		}
	}
	return options
}
