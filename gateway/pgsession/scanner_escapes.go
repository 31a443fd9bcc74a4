// SPDX-License-Identifier: Apache-2.0

package pgsession

import "strings"

// Whether \' ends a literal depends on the literal's kind, standard_conforming_strings and the encoding. But a wrong guess
// nearly always leaves a literal unterminated or a backslash outside one, and Postgres runs nothing of such a string.
// So to split a query string into statements, both meanings of each such "doubtful" quote are tried. If exactly one
// "reading" of the whole string is valid, it is the only one that Postgres can run.

// maxEscapedQuotes bounds the recursion of quoteSearch.
const maxEscapedQuotes = 4096

// withoutEscapedQuotes returns text with each \' in a literal masked, if only one reading of them can be valid. Otherwise it
// returns text.
func withoutEscapedQuotes(text string) string {
	s := quoteSearch{text: text, readings: map[int]reading{}}
	if strings.Count(text, `\'`) > maxEscapedQuotes || s.fromCode(0).count != 1 {
		return text
	}
	masked := []byte(text)
	for r := s.fromCode(0); r.quote != 0; {
		masked[r.quote-1] = '_'
		if r = s.readings[r.quote]; r.escapes != 0 {
			masked[r.escapes] = '_'
		}
	}
	return string(masked)
}

// reading summarises the valid ways to read the rest of a query string.
type reading struct {
	count   int // 2 means several
	quote   int // the offset of the next doubtful quote in the only one; zero: there is none
	escapes int // the offset of the doubtful quote that this reading is for, if that does not end its literal
}

type quoteSearch struct {
	text     string
	readings map[int]reading // from each doubtful quote on
}

// fromCode reads from an offset outside any token.
func (s *quoteSearch) fromCode(at int) reading {
	for at < len(s.text) {
		if s.text[at] == '\'' {
			end, doubtful := s.literalEnd(at + 1)
			if end < 0 || doubtful {
				return s.fromQuote(end)
			}
			at = end + 1
			continue
		}
		n, _ := scanToken(s.text[at:])
		if n < 0 || (s.text[at] == '\\' && (at == 0 || s.text[at-1] < 0x80)) { // otherwise it may be part of a character
			return reading{}
		}
		at += n
	}
	return reading{count: 1}
}

// literalEnd returns the offset of the next quote, or -1, and whether a backslash may escape it.
func (s *quoteSearch) literalEnd(from int) (end int, doubtful bool) {
	n := strings.IndexByte(s.text[from:], '\'')
	if n < 0 {
		return -1, false
	}
	return from + n, (n-len(strings.TrimRight(s.text[from:from+n], `\`)))%2 == 1
}

// fromQuote tries both meanings of a doubtful quote.
func (s *quoteSearch) fromQuote(at int) reading {
	if at < 0 {
		return reading{}
	}
	if _, known := s.readings[at]; !known {
		ends, goesOn := s.fromCode(at+1), s.fromLiteral(at+1)
		r := reading{count: min(2, ends.count+goesOn.count), quote: ends.quote}
		if ends.count == 0 {
			r.quote, r.escapes = goesOn.quote, at
		}
		s.readings[at] = r
	}
	return reading{count: s.readings[at].count, quote: at}
}

// fromLiteral reads from an offset inside a literal.
func (s *quoteSearch) fromLiteral(at int) reading {
	end, doubtful := s.literalEnd(at)
	if end < 0 || doubtful {
		return s.fromQuote(end)
	}
	return s.fromCode(end + 1)
}
