// SPDX-License-Identifier: Apache-2.0

package logmsg

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
)

// writeCatalog writes a .mo file from sorted messages, each followed by its translation.
func writeCatalog(t *testing.T, path string, pairs ...string) {
	t.Helper()
	n := len(pairs) / 2
	le := binary.LittleEndian
	head := le.AppendUint32(nil, moMagic)
	for _, x := range []int{0, n, 28, 28 + 8*n, 0, 0} {
		head = le.AppendUint32(head, uint32(x))
	}
	var body []byte
	at := 28 + 16*n
	for first := range 2 {
		for i := range n {
			text := pairs[2*i+first]
			head = le.AppendUint32(le.AppendUint32(head, uint32(len(text))), uint32(at+len(body)))
			body = append(body, text+"\x00"...)
		}
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, append(head, body...), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestTranslate(t *testing.T) {
	dir := t.TempDir()
	writeCatalog(t, filepath.Join(dir, "share/locale/xx/LC_MESSAGES/postgres-18.mo"), "bad", "schlecht", "good", "gut", "ugly", "hässlich")
	writeCatalog(t, filepath.Join(dir, "share/locale/yy_ZZ/LC_MESSAGES/postgres-18.mo"), "good", "bon")
	if err := os.WriteFile(filepath.Join(dir, "share/locale/xx/LC_MESSAGES/postgres-17.mo"), []byte("\xde\x12\x04\x95 cut short......"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		lc, language, message string
		major                 int
		want                  string
	}{
		{"xx_YY.utf8", "", "good", 18, "gut"},
		{"xx", "", "ugly", 18, "hässlich"},
		{"yy_ZZ.utf8", "", "good", 18, "bon"},
		{"en_US.utf8", "", "good", 18, ""},
		{"en_US.utf8", "qq:xx", "good", 18, "gut"},
		{"C", "xx", "good", 18, ""},
		{"xx_YY", "", "neither", 18, ""},
		{"xx_YY", "", "good", 17, ""},
		{"xx_YY", "", "good", 16, ""},
	} {
		env := func(string) string { return c.language }
		if got := Translate(Params{Bin: filepath.Join(dir, "bin"), Major: c.major, LC: c.lc, Env: env}, c.message); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
