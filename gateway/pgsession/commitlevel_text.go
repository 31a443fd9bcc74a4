// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// Reads SQL, a routine's code or a startup packet for what it may do to synchronous_commit. It does not parse: a false
// alarm only makes a response wait until the WAL is replicated. Every statement passes through here, so text that names
// neither the setting nor a publication costs two searches, and no allocation.

const syncCommit = "synchronous_commit"

var (
	// fitValuePattern matches what follows the setting's name if that gets a value other than local and remote_write.
	fitValuePattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)^[\s\x00'"=,]+(?:to[\s'"]+)?(?:on|off|true|false|yes|no|1|0|remote_apply)(?:$|[\s\x00'";)])`)
	})
	// readerPattern matches what precedes the name if the setting is only read.
	readerPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?i)\b(?:show\s+|current_setting\s*\(\s*'+)$`) })
)

// levelHazards returns which of lowersCommit and storesCommit the text may have, and whether it may set the setting.
func levelHazards(text []byte) (h hazard, named bool) {
	const near = 64 // bytes around the name that the patterns need
	for from := 0; ; {
		at := indexSyncCommit(text[from:])
		if at < 0 {
			break
		}
		at += from
		from = at + len(syncCommit)
		if readerPattern().Match(text[max(0, at-near):at]) {
			continue
		}
		named = true
		if !fitValuePattern().Match(text[from:min(len(text), from+near)]) {
			h |= lowersCommit
		}
	}
	// Many applications have a table named subscription, so the rarer word comes first.
	forSubscription := (named || indexFold(text, "publication") >= 0) && hasWord(borrow(text), "subscription")
	if (h != 0 || forSubscription) && hasWord(borrow(text), "create", "alter") {
		h |= storesCommit
	}
	return h, named
}

// indexSyncCommit returns where text first names the setting, or -1. An option of the server may spell it with a hyphen.
func indexSyncCommit(text []byte) int {
	const head, tail = "synchronous", "commit"
	for from := 0; ; {
		at := indexFold(text[from:], head)
		if at < 0 {
			return -1
		}
		at += from
		from = at + len(head)
		if rest := text[from:]; len(rest) > len(tail) && oneOf(rest[0], "_-") && strings.EqualFold(borrow(rest[1:1+len(tail)]), tail) {
			return at
		}
	}
}

// indexFold is bytes.Index in any case, for a word of lower-case ASCII letters.
func indexFold(text []byte, word string) int {
	const lower = 'a' - 'A'
	for i := range len(text) - len(word) + 1 {
		if text[i]|lower == word[0] && text[i+1]|lower == word[1] && strings.EqualFold(borrow(text[i:i+len(word)]), word) {
			return i
		}
	}
	return -1
}

// writesNothing reports whether a query string is one statement that surely only reads, or concerns only its session.
// c may be nil.
func writesNothing(sql []byte, c *Catalog) bool {
	var buffer wordBuffer
	first, rest := buffer.cut(skipComments(strings.TrimRight(borrow(sql), ";"+spaces)))
	if !isOneStatement(rest) {
		return false
	}
	if verbOf(sql, c) != verbRead {
		return slices.Contains(sessionCommands, string(first)) && (len(first) > 0 || rest == "")
	}
	mayCallUnknown := c == nil && bytes.IndexByte(sql, '(') >= 0
	return !mayCallUnknown && indexFold(sql, "into") < 0
}
