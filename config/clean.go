// SPDX-License-Identifier: Apache-2.0

package config

import (
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/pgquorum/pgquorum/internal/textfile"
)

// The same env file gives different values under Compose, `docker run --env-file` and Podman, and editors add carriage
// returns and byte order marks. Two nodes could then have secrets or peer lists that look alike and differ. So values
// are cleaned before they are parsed. How much may be stripped depends on the variable: a keyword can lose a trailing
// comment and its case, but a secret or a path cannot.

// clean strips what editors, shells and `docker run --env-file` leave around a value. text is the value of the
// variable, or the contents of its file.
func (v variable) clean(text string) string {
	text = trimInvisible(strings.ReplaceAll(decode(text), "\r\n", "\n"))
	if v.isKeywordValue() {
		text = trimInvisible(commentPattern.ReplaceAllString(text, ""))
	}
	// Quotes around the whole value go, unless they make one argument of an option with spaces.
	if inner, quoted := unquote(text); quoted && (v.kind != kindArguments || !isSingleOption(inner)) {
		text = trimInvisible(inner)
	}
	if found := defaultExpansion.FindStringSubmatch(text); found != nil && v.kind != kindCommand {
		return v.clean(found[2])
	}
	switch {
	case v.name == "POSTGRES_HOST_AUTH_METHOD": // options may follow the method
		method, _, _ := strings.Cut(text, " ")
		return strings.ToLower(method) + text[len(method):]
	case v.name == "PGQUORUM_RESTORE" && namedTarget.MatchString(text): // the name stays as it is
		return namedTarget.ReplaceAllStringFunc(text, strings.ToLower)
	case v.name == "PGQUORUM_RESTORE" && strings.Contains(text, ":"): // a time, with T and Z
		at := strings.IndexByte(text, '@') + 1
		return strings.ToLower(text[:at]) + strings.ToUpper(text[at:])
	case v.isBackupURL() && strings.Contains(text, "://"):
		scheme, rest, _ := strings.Cut(text, "://")
		return strings.ToLower(scheme) + "://" + rest
	case v.list:
		return cleanList(text)
	case v.isKeywordValue():
		return strings.ToLower(text)
	}
	return text
}

// namedTarget matches the beginning of a recovery target such as point:NAME.
var namedTarget = regexp.MustCompile(`^([^@:]*@)?[A-Za-z]+:`)

// Values of the type tag that are cleaned by rules of their own.
const (
	kindPath      = "path"
	kindCommand   = "shell command"
	kindArguments = "arguments"
)

// isKeywordValue reports whether the value consists of keywords, numbers or host names: it is case-insensitive and
// cannot contain #.
func (v variable) isKeywordValue() bool {
	if slices.Contains([]string{nodeVar, "PGQUORUM_ADVERTISE", "PGQUORUM_LISTEN", "PGQUORUM_RESTORE", "PGPORT"}, v.name) {
		return true
	}
	// Apart from paths, all of pgquorum's variables that have a default are of this kind.
	return strings.HasPrefix(v.name, envPrefix) && (v.list || (v.def != "" && v.kind != kindPath))
}

// isBackupURL reports whether the value is the URL of a backup repository.
func (v variable) isBackupURL() bool {
	return v.name == backupVar || v.name == restoreFromVar || v.name == "PGQUORUM_FOLLOW"
}

var (
	commentPattern = regexp.MustCompile(`(?m)(^|[ \t])#.*$`)
	// defaultExpansion matches ${NAME:-default}, which podman-compose 1.3 leaves as it is if NAME is not set.
	defaultExpansion    = regexp.MustCompile(`^\$\{(\w+):?-([^{}]*)\}$`)
	unexpandedReference = regexp.MustCompile(`\$\{\w+[^{}]*\}`)
)

// decode leaves a value of odd length as it is. That is no UTF-16, whatever it begins with, and a cluster's keys may be
// derived from its bytes.
func decode(value string) string {
	if len(value)%2 != 0 {
		return value
	}
	return textfile.Decode(value)
}

// trimInvisible drops white space, byte order marks, zero-width spaces and the end-of-file mark of DOS at both ends.
func trimInvisible(text string) string {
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

// isSingleOption reports whether text is one --option=value, whose quotes are meant for the shell.
func isSingleOption(text string) bool {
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

// describeStrayChars lists what clean would strip from a value, or returns "".
func describeStrayChars(text string) string {
	var found []string
	if plain := textfile.Decode(text); plain != text {
		found, text = append(found, "a byte order mark"), plain
	}
	if text = strings.TrimRight(text, "\n"); strings.HasSuffix(text, "\r") {
		found, text = append(found, "a carriage return"), strings.TrimRight(text, "\r\n")
	}
	if trimInvisible(text) != text {
		found = append(found, "blanks")
	}
	if _, quoted := unquote(trimInvisible(text)); quoted {
		found = append(found, "quotes")
	}
	if unexpandedReference.MatchString(text) {
		found = append(found, "an unexpanded ${...}")
	}
	return strings.Join(found, " and ")
}
