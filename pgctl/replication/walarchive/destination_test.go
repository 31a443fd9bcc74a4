// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDestinationOf(t *testing.T) {
	for command, want := range map[string]destination{
		"test ! -f /a/%f && cp %p /a/%f":                      {dir: "/a"},
		`[ ! -f "/a/%f" ]  && /bin/cp -p "%p" "/a/%f"`:        {dir: "/a"},
		"cp %p /a/%f.tmp && mv /a/%f.tmp /a/%f && sync /a/%f": {dir: "/a"},
		"cp %p /a/": {dir: "/a/"},
		"test ! -f /a/%f.gz && gzip <%p >/a/%f.gz":              {existsCommand: "test -f /a/%f.gz"},
		"test ! -f $TO/%f && cp %p $TO/%f":                      {existsCommand: "test -f $TO/%f"},
		"pgbackrest --stanza=s --archive-async archive-push %p": {existsCommand: "pgbackrest --stanza=s archive-get %f %p --no-archive-async", slow: true},
		"cp %p /a/%f && cp %p /b/%f":                            {},
		"cp %p /spool/%f && upload /spool/%f":                   {},
		"cp %p /a/%f.wal":                                       {},
		"test ! -f /a/stop && upload %p":                        {},
		"ssh backup test ! -f /a/%f && scp %p backup:/a/%f":     {},
		"pgbackrest --stanza=s archive-push %p && upload %p":    {},
		"": {},
	} {
		if got := destinationOf(command); got != want {
			t.Errorf("%s: %+v", command, got)
		}
	}
}

func TestReconcile(t *testing.T) {
	whole := strings.Repeat("wal", 50000)
	for name, c := range map[string]struct {
		theirs string
		want   lookupResult
	}{
		"same": {whole, foundIdentical}, "empty": {"", copyCompleted}, "short": {whole[:70000], copyCompleted},
		"zeros":   {whole[:100] + strings.Repeat("\x00", len(whole)-100), copyCompleted},
		"another": {whole[:70000] + "!", foundDifferent}, "longer": {whole + "\x00", foundDifferent},
	} {
		ours, dir := filepath.Join(t.TempDir(), "f"), t.TempDir()
		writeFile(t, ours, whole)
		writeFile(t, filepath.Join(dir, "f"), c.theirs)
		got, err := reconcileCopy(ours, dir)
		after, _ := os.ReadFile(filepath.Join(dir, "f"))
		if kept := map[bool]string{true: c.theirs, false: whole}[c.want == foundDifferent]; err != nil || got != c.want || string(after) != kept {
			t.Errorf("%s: found %d, and %d bytes are there: %v", name, got, len(after), err)
		}
	}
}
