// SPDX-License-Identifier: Apache-2.0

package pgsession

import "strings"

// rawStatement is one statement of a query string.
type rawStatement struct {
	text string // as it was sent
	bare string // trimmed, with a space in place of each comment
}

const spaces = " \t\r\n\f\v"

// splitStatements splits a query string into its non-empty statements, following Postgres' lexer. ok is false if their
// boundaries are ambiguous.
func splitStatements(text string) (parts []rawStatement, ok bool) {
	text = strings.TrimRight(text, ";"+spaces)
	lexed := text // the same length, and the same boundaries
	if strings.Contains(text, `\'`) && strings.Contains(text, ";") {
		lexed = withoutEscapedQuotes(text)
	}
	var bare strings.Builder
	from, copied := 0, 0 // start of the statement, and how much of it is in bare
	end := func(at int) {
		rest := text[copied:at]
		if copied > from {
			rest = bare.String() + rest
			bare.Reset()
		}
		if rest = strings.Trim(rest, spaces); rest != "" {
			parts = append(parts, rawStatement{text[from:at], rest})
		}
		from, copied = at+1, at+1
	}
	for i := 0; i < len(text); {
		n, comment := scanToken(lexed[i:])
		switch {
		case n < 0 && (comment || strings.Contains(text[i:], ";")):
			return nil, false
		case n < 0: // wherever it ends, no other statement follows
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

// scanToken returns the length of the comment, literal, identifier or character at the start of s, or -1 if its end is
// unknown.
func scanToken(s string) (n int, comment bool) {
	switch c := s[0]; {
	case strings.HasPrefix(s, "--"):
		if n = strings.IndexAny(s, "\r\n"); n < 0 {
			n = len(s)
		}
		return n, true
	case strings.HasPrefix(s, "/*"):
		return scanBlockComment(s), true
	case c == '"':
		return scanQuoted(s, `"`), false
	case c == '\'': // a doubled quote scans like two literals
		// Whether a backslash escapes the quote depends on the literal's kind, standard_conforming_strings and the
		// encoding.
		if n = scanQuoted(s, "'"); n > 0 && (n-1-len(strings.TrimRight(s[:n-1], `\`)))%2 == 1 {
			n = -1
		}
		return n, false
	case c == '$':
		for n = 1; n < len(s) && (isLetter(s[n]) || (n > 1 && isDigit(s[n]))); n++ {
		}
		if n < len(s) && s[n] == '$' {
			return scanQuoted(s, s[:n+1]), false
		}
	case isLetter(c):
		for n = 1; n < len(s) && (isLetter(s[n]) || isDigit(s[n]) || s[n] == '$'); n++ {
		}
		return n, false
	}
	return 1, false
}

// scanQuoted returns the length of a quoted token, or -1 if it is unterminated.
func scanQuoted(s, quote string) int {
	n := strings.Index(s[len(quote):], quote)
	if n < 0 {
		return -1
	}
	return n + 2*len(quote)
}

// scanBlockComment returns the length of a possibly nested comment, or -1 if it is unterminated.
func scanBlockComment(s string) int {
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

func isLetter(c byte) bool {
	return c >= 0x80 || c == '_' || ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z')
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }
