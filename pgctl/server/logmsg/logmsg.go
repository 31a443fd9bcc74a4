// SPDX-License-Identifier: Apache-2.0

package logmsg

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"sort"
	"strings"
)

// Params select the translation that a server uses.
type Params struct {
	Bin   string                   // the directory of its programs
	Major int                      // its version
	LC    string                   // lc_messages
	Env   func(name string) string // its environment
}

// Translate returns the translation of a server message, or "" if the server logs it in English.
func Translate(p Params, message string) string {
	for _, locale := range append(strings.Split(p.Env("LANGUAGE"), ":"), p.LC) {
		locale, _, _ = strings.Cut(locale, ".")
		language, _, _ := strings.Cut(locale, "_")
		if p.LC == "C" || p.LC == "POSIX" || locale == "" {
			continue
		}
		for _, dir := range []string{filepath.Join(p.Bin, "../share/locale"), "/usr/share/locale"} {
			for _, l := range []string{locale, language} {
				file := filepath.Join(dir, l, "LC_MESSAGES", fmt.Sprintf("postgres-%d.mo", p.Major))
				if text := lookupCatalog(file, message); text != "" {
					return text
				}
			}
		}
	}
	return ""
}

// moMagic begins a GNU gettext .mo file. The header points to two tables of lengths and offsets: the sorted messages,
// and their translations.
const moMagic = 0x950412de

// lookupCatalog searches a .mo file for a message.
func lookupCatalog(path, message string) string {
	b, err := os.ReadFile(path)
	if err != nil || len(b) < 20 || binary.LittleEndian.Uint32(b) != moMagic {
		return ""
	}
	word := func(at int) int {
		if at < 0 || at+4 > len(b) {
			return 0
		}
		return int(binary.LittleEndian.Uint32(b[at:]))
	}
	text := func(table, i int) string {
		size, at := word(table+8*i), word(table+8*i+4)
		if at+size > len(b) {
			return ""
		}
		return string(b[at : at+size])
	}
	n, messages, translations := word(8), word(12), word(16)
	i := sort.Search(n, func(i int) bool { return text(messages, i) >= message })
	if i == n || text(messages, i) != message {
		return ""
	}
	return text(translations, i)
}
