// SPDX-License-Identifier: Apache-2.0

package pgsession

import "slices"

// Runs the gateway's own SQL in a client's session, unnoticed by the client. That happens on a running session
// while it is idle, or on the next server before the client gets it. An "inspection" asks for the session's state, to
// see whether it can be resumed elsewhere or is "pinned" to its server. A "survey" asks for the WAL position from which
// a commit would be searched. Letters are message types: P is Parse, B Bind, E Execute, C Close and S Sync from the
// client; Z is ReadyForQuery, E ErrorResponse, D DataRow, S ParameterStatus and A NotificationResponse from the server.

// ownStatement is the name under which the gateway prepares its own SQL. A simple query would destroy the client's unnamed
// statement.
const ownStatement = "pgquorum_gateway"

// ownReadies is how many ReadyForQuery messages answer the result of encodeOwn.
const ownReadies = 2

var (
	executeUnnamed = encode('E', make([]byte, 5))
	closeOwn       = encode('C', []byte("S"+ownStatement+"\x00"))
)

// encodeRun encodes the execution of sql as a statement of this name. types and values are as in Parse and Bind;
// nil: there are none.
func encodeRun(name, sql string, types, values []byte) []byte {
	if types == nil {
		types, values = make([]byte, 2), make([]byte, 4)
	}
	return slices.Concat(encode('P', slices.Concat([]byte(name+"\x00"+sql+"\x00"), types)),
		encode('B', slices.Concat([]byte("\x00"+name+"\x00"), values, make([]byte, 2))), executeUnnamed)
}

// encodeOwn encodes a statement of the gateway that leaves nothing behind, even if it fails. The Close has a Sync of
// its own, because the server skips to the first Sync after an error.
func encodeOwn(sql string, types, values []byte) []byte {
	return slices.Concat(encodeRun(ownStatement, sql, types, values), encode('S', nil), closeOwn, encode('S', nil))
}

// exchangePurpose is what the rows of an exchange are for.
type exchangePurpose uint8

const (
	toDiscard        exchangePurpose = iota
	toUnpin                          // an inspection
	beforeSwitchover                 // likewise
	toSurvey
	toShowLevel  // of synchronous_commit
	toRaiseLevel // likewise
	toCountLocks
)

// exchange is the gateway's own statements on a client's connection. The client gets none of their responses.
type exchange struct {
	purpose exchangePurpose
	readies int        // ReadyForQuery messages still to come
	rows    [][]string // so far
	bytes   int        // in rows
	failed  bool       // there was an error, or too much data

	catalog *catalogReader // takes the rows instead; may be nil
}

// track takes a response.
func (x *exchange) track(m message) {
	if x.catalog != nil && m.kind != 'Z' {
		x.catalog.track(m)
		return
	}
	switch m.kind {
	case 'Z':
		x.readies--
	case 'E':
		x.failed = true
	case 'D':
		x.bytes += len(m.all)
		x.failed = x.failed || m.long || x.bytes > maxPreparedBytes
		if !x.failed {
			x.rows = append(x.rows, decodeRow(m.body))
		}
	}
}

// runOwn runs statements of the gateway on a server that no client uses yet. The client would miss a notification, so
// that is an error.
func runOwn(b *Server, messages []byte, readies int) (exchange, error) {
	x := exchange{readies: readies}
	err := x.run(b, messages)
	return x, err
}

func (x *exchange) run(b *Server, messages []byte) error {
	_, err := b.Write(messages)
	for err == nil && x.readies > 0 {
		msgs, part, readErr := b.Next()
		if err = readErr; err == nil && !part {
			eachMessage(msgs, func(m message) {
				x.track(m)
				switch m.kind {
				case 'A':
					err = errMissedNotifications
				case 'S':
					b.recordParameter(m.body)
				}
			})
		}
	}
	return err
}

// decodeRow decodes a DataRow. NULL is the empty string.
func decodeRow(body []byte) (columns []string) {
	for rest := body[min(2, len(body)):]; len(rest) >= 4; {
		value, more := cutColumn(rest)
		columns, rest = append(columns, string(value)), more
	}
	return columns
}

// Busy reports whether the client's messages must wait for a statement of the gateway.
func (s *Session) Busy() bool { return s.own.readies > 0 || s.reread == rereadRunning }

// Idle reports whether the gateway may send a statement of its own.
//
// It may not in a transaction, while the client is owed an error for a lost one (MustIntercept), while the server
// discards messages until a Sync (skipping), or while the client is in the middle of a long message (sendsRest).
func (s *Session) Idle() bool {
	return !s.InTransaction() && !s.Busy() && !s.MustIntercept() && !s.pipe.skipping && !s.sendsRest && s.phase == sessionOpen
}

// HidesRest reports whether the remaining parts of a long backend message are not for the client.
func (s *Session) HidesRest() bool { return s.hidesRest }

// trackOwn reports whether a message answers a statement of the gateway, and takes it if so.
func (s *Session) trackOwn(m message) bool {
	own := s.own.readies > 0 && m.kind != 'S' && m.kind != 'A'
	s.hidesRest = own && m.long
	if !own {
		return false
	}
	s.own.track(m)
	if s.own.readies == 0 {
		switch s.own.purpose {
		case toUnpin, beforeSwitchover:
			s.finishInspection()
		case toSurvey:
			s.trace.survey = parseSurvey(s.own, s.trace.decodable)
			if value := s.trace.survey.syncCommit; value != "" {
				s.level.learn(value)
			}
		case toShowLevel, toRaiseLevel:
			s.level.finishExchange(s.own)
		case toCountLocks:
			s.finishCount()
		case toDiscard:
		}
		s.own = exchange{}
	}
	return true
}
