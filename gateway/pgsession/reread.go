// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"encoding/binary"
	"slices"
	"strings"
)

// An unanswered autocommit query may have written and committed, since even a SELECT can. Most only read, and their
// clients should get a result instead of an error. So after the loss of the server:
//
//  1. The next server gets a "proof": an EXPLAIN of the query, whose plan shows whether it can write.
//  2. If it cannot, it is sent again. That happens in a read-only transaction, because a function may write although it
//     is declared not to.
//  3. The client gets the responses, with a ReadyForQuery that hides the gateway's transaction.
//
// A "batch" is the client's messages up to a Sync or a simple Query (Q). P is Parse, B Bind, E Execute and F
// FunctionCall.

// readName names the query in the proof that it only reads (PROTOCOL 16.21). Postgres inlines a WITH query unless it writes,
// locks rows or calls a volatile function, also in a view or a policy. Otherwise the plan has it as a CTE.
const readName = "pgquorum_read"

var (
	beginReadOnly = encodeOwn("BEGIN READ ONLY", nil, nil)
	endReadOnly   = encodeOwn("ROLLBACK", nil, nil)
)

// rereadPhase is how far an unanswered query is on its way to the next server.
type rereadPhase uint8

const (
	noReread      rereadPhase = iota
	rereadBarred              // it is being checked, but may have crashed its server
	rereadRunning             // in a transaction of the gateway
)

// mayOnlyRead reports whether a batch could be one autocommit query so far.
func (bt *batch) mayOnlyRead() bool {
	return !bt.begun && (len(bt.effects) == 0 || (len(bt.effects) == 1 && bt.effects[0] == effect{}))
}

// readProof returns the messages with which a server can prove that the unanswered statement has written nothing, or
// nil if it is no single autocommit query.
func (s *Session) readProof() []byte {
	if len(s.batches) != 1 || s.txStatus != txIdle {
		return nil
	}
	bt := s.batches[0]
	if !bt.isComplete() || bt.noRetry || bt.failed || len(bt.effects) != 1 || !bt.mayOnlyRead() {
		return nil
	}
	sql, types, values := s.queryOf(bt)
	parts, _ := splitStatements(sql)
	if len(parts) != 1 || strings.Contains(strings.ToLower(sql), "read_only") { // its result would differ
		return nil
	}
	if w := words(parts[0].bare); len(w) == 0 || !slices.Contains([]string{"select", "with", "values", "table"}, w[0]) {
		return nil
	}
	explain := "EXPLAIN (COSTS OFF) WITH " + readName + " AS NOT MATERIALIZED (" + parts[0].bare + ") SELECT FROM " + readName
	return slices.Concat(beginReadOnly, encodeOwn(explain, types, values), endReadOnly)
}

// queryOf returns the SQL that a batch executes, with the types and values of its parameters. It is empty unless the batch
// binds and executes one statement.
func (s *Session) queryOf(bt *batch) (sql string, types, values []byte) {
	parsed := map[string][]byte{}
	runs := ""
	eachMessage(bt.retryBytes, func(m message) {
		if oneOf(m.kind, "QFBE") {
			runs += string(m.kind)
		}
		name, rest := cutCString(m.body)
		switch m.kind {
		case 'Q':
			sql = name
		case 'P':
			parsed[name] = rest
		case 'B':
			name, rest = cutCString(rest)
			parse := parsed[name]
			if p := s.lookupConfirmed([]byte(name)); parse == nil && p != nil && p.message != nil {
				_, parse = cutCString(firstMessage(p.message).body)
			}
			sql, types = cutCString(parse)
			values = bindParameters(rest)
		}
	})
	// After an error in a message before a simple query, the server would discard ours too.
	if (runs != "Q" || bt.messages > 1) && (runs != "BE" || len(types) < 2 || values == nil) {
		return "", nil, nil
	}
	return sql, types, values
}

// bindParameters cuts the result formats off what follows the names in a Bind message. It returns nil if that is invalid.
func bindParameters(b []byte) []byte {
	if len(b) < 4 {
		return nil
	}
	at := 2 + 2*int(binary.BigEndian.Uint16(b))
	if at+2 > len(b) {
		return nil
	}
	count := int(binary.BigEndian.Uint16(b[at:]))
	for at += 2; count > 0 && at+4 <= len(b); count-- {
		at += 4 + max(0, int(int32(binary.BigEndian.Uint32(b[at:]))))
	}
	if count > 0 || at > len(b) {
		return nil
	}
	return b[:at]
}

// ProveRead sends a restored server the Proof of a Verdict, and reports whether it holds.
func ProveRead(b *Server, proof []byte) (bool, error) {
	x, err := runOwn(b, proof, 3*ownReadies)
	named := func(r []string) bool { return strings.Contains(strings.Join(r, ""), "CTE "+readName) }
	return err == nil && !x.failed && len(x.rows) > 0 && !slices.ContainsFunc(x.rows, named), err
}

// ReadChecked continues ServerLost with the result of ProveRead. A read runs again in a read-only transaction, unless it may
// have crashed its server or was partly answered.
func (s *Session) ReadChecked(onlyReads bool) Verdict {
	bt, crashed := s.batches[0], s.reread == rereadBarred
	s.reread = noReread
	// s.routines has what the functions that the session has named may do: act where no rollback undoes it, or write
	// although they are not declared volatile (hidesWrite).
	onlyReads = onlyReads && !s.routines.has(actsOutside) // a read-only transaction does not stop that
	// Only if no function can have written unseen is the first run certain to have had no effect.
	bt.onlyReads = onlyReads && !s.routines.has(hidesWrite)
	if !onlyReads || crashed || bt.answered || bt.noRetry {
		return s.decideBatches(crashed, nil)
	}
	again := slices.Concat(beginReadOnly, bt.retryBytes, endReadOnly)
	bt.forbidRetry()
	// s.own.readies counts the ReadyForQuery messages that answer the gateway's statements: here its BEGIN, and in
	// trackReread its ROLLBACK. The client gets none of those responses.
	s.own.readies, s.reread = ownReadies, rereadRunning
	s.countWrite(len(again), true)
	return Verdict{Again: again}
}

// trackReread returns what the client gets in place of a response to a read that runs again, or nil.
func (s *Session) trackReread(m message) []byte {
	switch {
	case m.kind == 'Z':
		s.own.readies, s.reread = ownReadies, noReread
		return encode('Z', []byte{txIdle})
	// A function writes, although it is declared not to, or it may have failed just because it wrote the first time.
	case m.kind == 'E' && !m.long && (errorField(m.body, 'C') == "25006" || s.routines.has(hidesWrite)):
		return serverLostError("ERROR", false, false)
	}
	return nil
}
