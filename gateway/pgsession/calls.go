// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"
)

// Finds the names of the functions and procedures (routines) that SQL may call, so that a session is judged only by the
// routines that it can have run. It does not parse: a name too many is safe, and every statement passes through here.

// nameHash identifies a routine by its name alone, in lower case. A collision can only end a session needlessly.
type nameHash uint32

func (h nameHash) with(c byte) nameHash {
	if 'A' <= c && c <= 'Z' {
		c += 'a' - 'A'
	}
	return (h ^ nameHash(c)) * 16777619 // as in FNV
}

func hashName(name string) (h nameHash) {
	for i := range len(name) {
		h = h.with(name[i])
	}
	return h
}

// callScanner finds the names that SQL may call: all that a parenthesis or a comment follows, even in literals, which may be
// executed too. The text may come in parts.
type callScanner struct {
	name     nameHash
	length   uint8 // of the last name; zero: something else has followed it
	previous byte
}

func (sc *callScanner) scan(sql []byte, found func(nameHash)) {
	for _, c := range sql {
		switch {
		case c != '$' && isWordByte(c): // $ may end a dollar quote
			if sc.previous == '$' || !isWordByte(sc.previous) {
				sc.name, sc.length = 0, 0
			}
			if sc.length < NameMax {
				sc.name, sc.length = sc.name.with(c), sc.length+1
			}
		case sc.length == 0:
		// The parenthesis of a call may follow a comment.
		case c == '(', c == '-' && sc.previous == '-', c == '*' && sc.previous == '/':
			found(sc.name)
			sc.length = 0
		case c > ' ' && c != '"' && c != '-' && c != '/': // those may end a quoted name, or begin a comment
			sc.length = 0
		}
		sc.previous = c
	}
}

// nameSet is sorted.
type nameSet []nameHash

func (set *nameSet) add(h nameHash) {
	if i, found := slices.BinarySearch(*set, h); !found {
		*set = slices.Insert(*set, i, h)
	}
}

func callsIn(sql []byte) (names nameSet) {
	new(callScanner).scan(sql, names.add)
	return names
}
