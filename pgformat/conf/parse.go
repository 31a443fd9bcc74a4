// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"fmt"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// Parse reads the settings of a configuration file in their order, including directives such as include. Lines that
// it cannot read are skipped and described in bad; Postgres reports them itself.
func Parse(text string) (settings []guc.Setting, bad []string) {
	for i, line := range strings.Split(text, "\n") {
		s, ok, err := parseLine(line)
		if err != nil {
			bad = append(bad, fmt.Sprintf("line %d: %v", i+1, err))
			continue
		}
		if ok {
			settings = append(settings, s)
		}
	}
	return settings, bad
}

func parseLine(line string) (s guc.Setting, ok bool, err error) {
	rest := strings.TrimLeft(line, " \t\r\f\v")
	if rest == "" || rest[0] == '#' {
		return s, false, nil
	}
	n := 0
	for n < len(rest) && (isLetter(rest[n]) || (n > 0 && (isDigit(rest[n]) || rest[n] == '.'))) {
		n++
	}
	if n == 0 {
		return s, false, fmt.Errorf("no name in %q", line)
	}
	s.Name = strings.ToLower(rest[:n])
	rest = strings.TrimLeft(rest[n:], " \t\r\f\v")
	if strings.HasPrefix(rest, "=") {
		rest = strings.TrimLeft(rest[1:], " \t\r\f\v")
	}
	s.Value, rest, err = parseValue(rest)
	if err != nil {
		return s, false, fmt.Errorf("read %s: %w", s.Name, err)
	}
	rest = strings.TrimLeft(rest, " \t\r\f\v")
	if rest != "" && rest[0] != '#' {
		return s, false, fmt.Errorf("read %s: text after the value: %q", s.Name, rest)
	}
	return s, true, nil
}

func parseValue(in string) (value, rest string, err error) {
	if in == "" || in[0] == '#' {
		return "", in, fmt.Errorf("no value")
	}
	if in[0] == '\'' {
		return parseQuoted(in)
	}
	n := 0
	for n < len(in) && (isLetter(in[n]) || isDigit(in[n]) || strings.IndexByte("+-._:/", in[n]) >= 0) {
		n++
	}
	if n == 0 {
		return "", in, fmt.Errorf("bad value %q", in)
	}
	return in[:n], in[n:], nil
}

func parseQuoted(in string) (value, rest string, err error) {
	var b strings.Builder
	for i := 1; i < len(in); i++ {
		switch c := in[i]; {
		case c == '\'' && i+1 < len(in) && in[i+1] == '\'':
			b.WriteByte('\'')
			i++
		case c == '\'':
			return b.String(), in[i+1:], nil
		case c == '\\' && i+1 < len(in):
			i++
			i += unescape(&b, in[i:]) - 1
		default:
			b.WriteByte(c)
		}
	}
	return "", in, fmt.Errorf("unterminated quoted string")
}

// unescape writes what follows a backslash and returns how many bytes it used.
func unescape(b *strings.Builder, in string) int {
	if c := strings.IndexByte("bfnrt", in[0]); c >= 0 {
		b.WriteByte("\b\f\n\r\t"[c])
		return 1
	}
	n, v := 0, 0
	for n < 3 && n < len(in) && in[n] >= '0' && in[n] <= '7' {
		v = v*8 + int(in[n]-'0')
		n++
	}
	if n > 0 {
		b.WriteByte(byte(v))
		return n
	}
	b.WriteByte(in[0])
	return 1
}

func isLetter(c byte) bool {
	return c == '_' || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c >= 0x80
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

// Edit replaces each line of a configuration file that holds a setting by the result of f.
func Edit(text string, f func(s guc.Setting, line string) string) string {
	lines := strings.SplitAfter(text, "\n")
	for i, line := range lines {
		if s, ok, err := parseLine(strings.TrimSuffix(line, "\n")); ok && err == nil {
			lines[i] = f(s, line)
		}
	}
	return strings.Join(lines, "")
}

// StripManaged removes all managed settings from the text of postgresql.auto.conf. Postgres reads that file after
// ours, so its values would win (PROTOCOL 12.1).
func StripManaged(text string) (out string, removed []guc.Setting) {
	out = Edit(text, func(s guc.Setting, line string) string {
		if !guc.IsManaged(s.Name) && !guc.BlocksReplication(s.Name, s.Value) {
			return line
		}
		removed = append(removed, s)
		return ""
	})
	return out, removed
}
