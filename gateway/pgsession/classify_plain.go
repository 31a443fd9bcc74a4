// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"
	"strings"
)

// A fast path for classify (classify.go), which finds what a statement does to its session: its "effects". Every
// statement passes through the gateway, and most are "plain": they only read or write rows. This path must give the
// same result as classify or none, so mayHaveEffects has to know every word that classify looks for.

// The effects of common statements. All sessions share them, so they are never modified.
var (
	plainEffects    = []effect{{}}
	beginEffects    = []effect{{kind: txBegin}}
	commitEffects   = []effect{{kind: txCommit}}
	rollbackEffects = []effect{{kind: txRollback}}
)

// unusualText is left to classify: Unicode escapes, and the letters that Go folds to ASCII.
var unusualText = []string{`&"`, "\u0130", "\u017f", "\u212a"}

// wordBuffer holds any word that classify looks for.
type wordBuffer [NameMax]byte

// classifyPlain is classify for the most common query strings, without allocation: one statement that only reads or
// writes rows, BEGIN, COMMIT or ROLLBACK. It returns nil if it is not sure.
func classifyPlain(sql []byte) []effect {
	text := skipComments(strings.TrimRight(borrow(sql), ";"+spaces))
	var buffer wordBuffer
	first, rest := buffer.cut(text)
	var all []effect
	switch string(first) {
	case "select", "insert", "update", "delete", "merge", "with", "values":
		if isOneStatement(rest) && !mayHaveEffects(rest) {
			return plainEffects
		}
	case "begin":
		all = beginEffects
	case "commit", "end":
		all = commitEffects
	case "rollback":
		all = rollbackEffects
	}
	if rest != "" {
		return nil
	}
	return all
}

// skipComments returns text without its leading white space and complete comments.
func skipComments(text string) string {
	for {
		if text = strings.TrimLeft(text, spaces); text == "" {
			return ""
		}
		n, comment := scanToken(text)
		if !comment || n < 0 {
			return text
		}
		text = text[n:]
	}
}

// isOneStatement reports whether splitStatements would surely find no end of a statement in text.
func isOneStatement(text string) bool {
	if !strings.Contains(text, ";") && !strings.Contains(text, "/*") {
		return true
	}
	for text != "" {
		n, _ := scanToken(text)
		if n < 0 || text[0] == ';' {
			return false
		}
		text = text[n:]
	}
	return true
}

// mayHaveEffects reports whether text has a word, even in a literal or comment, that classify looks for inside a
// statement.
func mayHaveEffects(text string) bool {
	if slices.ContainsFunc(unusualText, func(s string) bool { return strings.Contains(text, s) }) {
		return true
	}
	var buffer wordBuffer
	for text != "" {
		if !isWordByte(text[0]) {
			text = text[1:]
			continue
		}
		var word []byte
		switch word, text = buffer.cut(text); string(word) {
		// These words may change the session, or act outside its transaction. pinningWords are those that leave state
		// which no other server would have.
		case "set_config", "pg_settings", "temp", "temporary", "pgquorum", "store_put", "store_delete", emitMessage,
			"pg_advisory_unlock", "pg_advisory_unlock_shared", "pg_advisory_unlock_all":
			return true
		}
		if pinningWords[string(word)] != "" {
			return true
		}
	}
	return false
}

// cut returns the word at the start of text in lower case, truncated to the buffer, and what follows it.
func (b *wordBuffer) cut(text string) (word []byte, rest string) {
	n := 0
	for ; n < len(text) && isWordByte(text[n]); n++ {
		c := text[n]
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		if n < len(b) {
			b[n] = c
		}
	}
	return b[:min(n, len(b))], text[n:]
}

func isWordByte(c byte) bool { return isLetter(c) || isDigit(c) || c == '$' }
