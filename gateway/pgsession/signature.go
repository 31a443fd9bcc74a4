// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"cmp"
	"errors"
	"hash/crc32"
	"slices"
)

// Notes the types that a client is told for its prepared statements, and checks that the next server has the same. They
// come in the responses to Describe: t is ParameterDescription, T RowDescription, and n NoData. A Describe names a
// statement (S) or a portal. The lowest bit of each checksum is set, so that none is zero.

// statementSignature holds checksums of the types that a client was told for a prepared statement; zero means not told.
// Drivers cache these types to encode and decode values. Postgres keeps them fixed when a table changes, but the next
// server prepares the statement again (PROTOCOL 16.13).
type statementSignature struct {
	parameters, columns uint32
	types               []byte // the ParameterDescription, up to maxTypesBytes
	answered            bool   // a Describe was answered, if only with NoData
}

const maxTypesBytes = 512

var errSignatureChanged = errors.New("a table has changed since a statement on it was prepared")

// pendingDescribe is a Describe whose response is to be recorded.
type pendingDescribe struct {
	position  int // position among its batch's Describe messages
	signature *statementSignature
}

// trackDescribe tracks a Describe message. Describing a portal yields the columns of the statement bound last.
func (s *Session) trackDescribe(bt *batch, body []byte) {
	bt.describesSent++
	if len(body) < 2 {
		return
	}
	if body[0] == 'S' {
		if p := s.lookupStatement(cBytes(body[1:])); p != nil && p.signature != nil && p.signature.parameters == 0 {
			bt.pendingDescribes = append(bt.pendingDescribes, pendingDescribe{bt.describesSent, p.signature})
		}
		return
	}
	about := s.lastSignature
	if about != nil && !about.answered && string(cBytes(body[1:])) == s.lastPortal && !slices.ContainsFunc(bt.pendingDescribes, func(q pendingDescribe) bool { return q.signature == about }) {
		bt.pendingDescribes = append(bt.pendingDescribes, pendingDescribe{bt.describesSent, about})
	}
}

// trackDescription tracks part of a Describe's response, which ends with RowDescription or NoData.
func (bt *batch) trackDescription(m message) {
	asked := len(bt.pendingDescribes) > 0 && bt.pendingDescribes[0].position == bt.describesAnswered+1
	if asked {
		bt.pendingDescribes[0].signature.recordOrCompare(m)
	}
	if m.kind == 't' {
		return
	}
	bt.describesAnswered++
	if asked {
		bt.pendingDescribes[0].signature.answered, bt.pendingDescribes = true, bt.pendingDescribes[1:]
	}
}

// recordOrCompare records a description unless one is known, and reports whether the two match.
func (s *statementSignature) recordOrCompare(m message) bool {
	switch m.kind {
	case 't':
		sum := crc32.ChecksumIEEE(m.body) | 1
		if s.parameters == 0 && len(m.body) <= maxTypesBytes {
			s.types = slices.Clone(m.body)
		}
		s.parameters = cmp.Or(s.parameters, sum)
		return s.parameters == sum
	case 'T':
		sum := columnsChecksum(m.body) | 1
		s.columns = cmp.Or(s.columns, sum)
		return s.columns == sum
	}
	return true // NoData: nothing to decode. A FETCH gets it while its cursor does not exist
}

// columnsChecksum sums the names and types in a RowDescription, ignoring their origin and format.
func columnsChecksum(body []byte) (sum uint32) {
	const typeAt, typeEnd, size = 6, 10, 18 // offsets after each name
	for rest := body[min(2, len(body)):]; ; rest = rest[size:] {
		var name string
		if name, rest = cutCString(rest); len(rest) < size {
			return sum
		}
		sum = crc32.Update(sum, crc32.IEEETable, append([]byte(name), rest[typeAt:typeEnd]...))
	}
}

// isKnown reports whether the client has received a description.
func (s *statementSignature) isKnown() bool { return s != nil && s.parameters|s.columns != 0 }

// signatureCheck returns a check for the descriptions that a new server sends during a restore. Each starts with a
// ParameterDescription.
func signatureCheck(all []*preparedStatement) func(message) error {
	described := slices.DeleteFunc(slices.Clone(all), func(p *preparedStatement) bool { return !p.signature.isKnown() })
	var now *statementSignature // of the statement being described; nil: the columns belong to a query
	return func(m message) error {
		if m.kind == 't' && len(described) > 0 {
			now, described = described[0].signature, described[1:]
		}
		if now != nil && !now.recordOrCompare(m) {
			return errSignatureChanged
		}
		if m.kind != 't' {
			now = nil
		}
		return nil
	}
}
