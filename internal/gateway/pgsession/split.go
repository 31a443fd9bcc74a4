// SPDX-License-Identifier: Apache-2.0

package pgsession

import "strings"

// part is one statement of a text.
type part struct {
	text string // as it was sent
	bare string // with a space in place of each comment, and none around it
}

const spaces = " \t\r\n\f\v"

// split cuts a text into its statements, by the rules of Postgres' scanner. Empty ones are left out. false: it cannot be told where they end.
func split(text string) (parts []part, ok bool) {
	text = strings.TrimRight(text, ";"+spaces)
	var bare strings.Builder
	from, copied := 0, 0 // where the statement begins, and how far it is in bare
	end := func(at int) {
		rest := text[copied:at]
		if copied > from {
			rest = bare.String() + rest
			bare.Reset()
		}
		if rest = strings.Trim(rest, spaces); rest != "" {
			parts = append(parts, part{text[from:at], rest})
		}
		from, copied = at+1, at+1
	}
	for i := 0; i < len(text); {
		n, comment := token(text[i:])
		switch {
		case n < 0 && (comment || strings.Contains(text[i:], ";")):
			return nil, false
		case n < 0: // wherever that ends, no other statement follows
			n = len(text) - i
		case comment:
			bare.WriteString(text[copied:i] + " ")
			copied = i + n
		case text[i] == ';':
			end(i)
		}
		i += n
	}
	end(len(text))
	return parts, true
}

// token is the length of the comment, string, name or other character with which s begins. Below zero: its end is not known.
func token(s string) (n int, comment bool) {
	switch c := s[0]; {
	case strings.HasPrefix(s, "--"):
		if n = strings.IndexAny(s, "\r\n"); n < 0 {
			n = len(s)
		}
		return n, true
	case strings.HasPrefix(s, "/*"):
		return blockComment(s), true
	case c == '"':
		return closed(s, `"`), false
	case c == '\'': // a doubled quote is like two strings
		// Whether a backslash escapes the quote depends on the kind of string, on a setting and on the encoding.
		if n = closed(s, "'"); n > 0 && (n-1-len(strings.TrimRight(s[:n-1], `\`)))%2 == 1 {
			n = -1
		}
		return n, false
	case c == '$':
		for n = 1; n < len(s) && (letter(s[n]) || n > 1 && digit(s[n])); n++ {
		}
		if n < len(s) && s[n] == '$' {
			return closed(s, s[:n+1]), false
		}
	case letter(c):
		for n = 1; n < len(s) && (letter(s[n]) || digit(s[n]) || s[n] == '$'); n++ {
		}
		return n, false
	}
	return 1, false
}

// closed is the length of what begins with a quote and ends with the same; -1: it does not end.
func closed(s, quote string) int {
	n := strings.Index(s[len(quote):], quote)
	if n < 0 {
		return -1
	}
	return n + 2*len(quote)
}

// blockComment is the length of a comment, which may have others in it; -1: it does not end.
func blockComment(s string) int {
	for depth, i := 1, 2; i+1 < len(s); i++ {
		switch s[i : i+2] {
		case "/*":
			depth, i = depth+1, i+1
		case "*/":
			if depth, i = depth-1, i+1; depth == 0 {
				return i + 1
			}
		}
	}
	return -1
}

func letter(c byte) bool {
	return c >= 0x80 || c == '_' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}

func digit(c byte) bool { return '0' <= c && c <= '9' }
