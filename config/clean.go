// SPDX-License-Identifier: Apache-2.0

package config

import (
	"encoding/binary"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf16"
)

// clean returns a value without what editors, shells and `docker run --env-file` leave around it. text is the value of the
// variable, or the whole content of its file.
func (v variable) clean(text string) string {
	text = trim(strings.ReplaceAll(decode(text), "\r\n", "\n"))
	if v.words() {
		text = trim(comment.ReplaceAllString(text, ""))
	}
	if inner, quoted := unquote(text); quoted && (v.kind != kindArguments || !oneOption(inner)) {
		text = trim(inner)
	}
	if found := withDefault.FindStringSubmatch(text); found != nil && v.kind != kindCommand {
		return v.clean(found[2])
	}
	switch {
	case v.name == "POSTGRES_HOST_AUTH_METHOD": // options may follow the method
		method, _, _ := strings.Cut(text, " ")
		return strings.ToLower(method) + text[len(method):]
	case v.name == "PGQUORUM_RESTORE" && strings.Contains(text, ":"): // a time, with T and Z
		at := strings.IndexByte(text, '@') + 1
		return strings.ToLower(text[:at]) + strings.ToUpper(text[at:])
	case v.place() && strings.Contains(text, "://"):
		scheme, rest, _ := strings.Cut(text, "://")
		return strings.ToLower(scheme) + "://" + rest
	case v.list:
		return cleanList(text)
	case v.words():
		return strings.ToLower(text)
	}
	return text
}

// Types of the table with rules of their own.
const (
	kindPath      = "path"
	kindCommand   = "shell command"
	kindArguments = "arguments"
)

// words reports whether the value consists of keywords, numbers or host names, in which letter case means nothing and # cannot occur.
func (v variable) words() bool {
	if slices.Contains([]string{nodeName, "PGQUORUM_ADVERTISE", "PGQUORUM_LISTEN", "PGQUORUM_RESTORE", "PGPORT"}, v.name) {
		return true
	}
	return strings.HasPrefix(v.name, prefix) && (v.list || v.def != "" && v.kind != kindPath)
}

// place reports whether the value is the address of backups.
func (v variable) place() bool { return v.name == backupVar || v.name == fromVar }

var (
	comment = regexp.MustCompile(`(?m)(^|[ \t])#.*$`)
	// withDefault matches ${NAME:-default}, which podman-compose 1.3 leaves as it is if NAME is not set.
	withDefault = regexp.MustCompile(`^\$\{(\w+):?-([^{}]*)\}$`)
	reference   = regexp.MustCompile(`\$\{\w+[^{}]*\}`)
)

// decode reads UTF-16 with a byte order mark, which Windows PowerShell writes. Other text is returned as it is.
func decode(text string) string {
	var order binary.ByteOrder
	switch {
	case strings.HasPrefix(text, "\xff\xfe"):
		order = binary.LittleEndian
	case strings.HasPrefix(text, "\xfe\xff"):
		order = binary.BigEndian
	}
	if order == nil || len(text)%2 != 0 {
		return text
	}
	units := make([]uint16, len(text)/2)
	for i := range units {
		units[i] = order.Uint16([]byte(text[2*i : 2*i+2]))
	}
	return string(utf16.Decode(units))
}

// trim drops white space, byte order marks, zero-width spaces and the end-of-file mark of DOS at both ends.
func trim(text string) string {
	return strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' || r == '\x1a' })
}

// unquote returns what is inside one pair of quotes around the whole text.
func unquote(text string) (inner string, quoted bool) {
	for _, q := range [][2]string{{`"`, `"`}, {"'", "'"}, {"“", "”"}, {"‘", "’"}} {
		rest, opened := strings.CutPrefix(text, q[0])
		if inner, closed := strings.CutSuffix(rest, q[1]); opened && closed && !strings.Contains(inner, q[1]) {
			return inner, true
		}
	}
	return text, false
}

// oneOption reports whether text is one --option=value, whose quotes are meant for the shell.
func oneOption(text string) bool {
	first, _, _ := strings.Cut(text, " ")
	return strings.Contains(first, "=") && !strings.Contains(text, " -")
}

func cleanList(text string) string {
	words := parseList(strings.ToLower(text))
	if len(words) == 0 {
		return text // separators alone are a mistake, and not "unset"
	}
	for i, word := range words {
		words[i], _ = unquote(word)
	}
	return strings.Join(words, ",")
}

// extras names what clean drops from a text; empty: nothing.
func extras(text string) string {
	var found []string
	if plain := decode(text); plain != text || strings.HasPrefix(text, "\ufeff") {
		found, text = append(found, "a byte order mark"), strings.TrimPrefix(plain, "\ufeff")
	}
	if text = strings.TrimRight(text, "\n"); strings.HasSuffix(text, "\r") {
		found, text = append(found, "a carriage return"), strings.TrimRight(text, "\r\n")
	}
	if trim(text) != text {
		found = append(found, "blanks")
	}
	if _, quoted := unquote(trim(text)); quoted {
		found = append(found, "quotes")
	}
	if reference.MatchString(text) {
		found = append(found, "an unexpanded ${...}")
	}
	return strings.Join(found, " and ")
}
