// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"cmp"
	"maps"
	"slices"
)

// statementOverhead is what each prepared statement counts for beside its message, so that tiny ones are bounded too.
const statementOverhead = 100

// preparedSet holds the named statements that a session's server has confirmed. The zero value is empty.
type preparedSet struct {
	byName map[string]*preparedStatement
	bytes  int // of their messages
	added  int // the serial of the latest
}

// add takes a statement in place of any other of its name. It returns false if the statement exceeds maxPreparedBytes,
// and so cannot be prepared again. What it does is then still known, until the names alone exceed that limit.
func (set *preparedSet) add(p preparedStatement) (fits bool) {
	set.remove(p.name)
	overhead := (len(set.byName) + 1) * statementOverhead
	if overhead > maxPreparedBytes {
		return false // an unknown statement may do anything
	}
	fits = overhead+set.bytes+len(p.message) <= maxPreparedBytes
	if !fits {
		p.message = nil
		if sizeOf(p.effects) > statementOverhead { // they hold the SQL too
			p.effects = []effect{{kind: txUnknown}}
		}
	}
	if set.byName == nil {
		set.byName = map[string]*preparedStatement{}
	}
	set.added++
	p.serial = set.added
	set.byName[p.name] = &p
	set.bytes += len(p.message)
	return fits
}

func (set *preparedSet) remove(name string) {
	if p := set.byName[name]; p != nil {
		set.bytes -= len(p.message)
		delete(set.byName, name)
	}
}

// oldestFirst returns them in the order in which the next server gets them.
func (set *preparedSet) oldestFirst() []*preparedStatement {
	return slices.SortedFunc(maps.Values(set.byName), func(a, b *preparedStatement) int { return cmp.Compare(a.serial, b.serial) })
}
