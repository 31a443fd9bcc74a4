// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"strconv"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// To find a commit in the WAL after the loss of its server, the gateway adds a statement to each transaction that
// writes: a "probe". That either returns the XID, or writes a "marker", a WAL message with the XID and a random token.
// A "survey" is the query that comes first, outside the client's transaction, which a failing probe would abort. It
// finds out:
//
//   - whether the probe's functions may be called;
//   - whether logical decoding is possible, whose consumers would get the markers;
//   - the timeline and the flushed LSN, from which the search would begin. A session that writes repeats the survey, to
//     keep that search short;
//   - the session's synchronous_commit, which saves commitlevel.go a question of its own.

// surveySQL finds out whether every role may run a probe, and from where its WAL would be searched (PROTOCOL 17.6). The OIDs
// are those of the probes' functions, of which one has changed its signature. A spare rehearses it on a standby.
const surveySQL = `SELECT pg_catalog.has_function_privilege('public', 3330, 'execute') AND pg_catalog.has_function_privilege('public', 5060, 'execute')
		AND pg_catalog.has_function_privilege('public', 1622, 'execute'),
	pg_catalog.has_function_privilege('public', 3578, 'execute') AND pg_catalog.has_function_privilege('public', 2011, 'execute')
		AND pg_catalog.has_function_privilege('public', 5083, 'execute'),
	pg_catalog.current_setting('wal_level'), pg_catalog.current_setting('server_version_num'),
	pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_flush_lsn()), pg_catalog.pg_current_wal_flush_lsn(),
	pg_catalog.current_setting('synchronous_commit')
WHERE NOT pg_catalog.pg_is_in_recovery()`

// traceMethod is how a session's transactions can be found in the WAL of its server.
type traceMethod uint8

const (
	unsurveyed  traceMethod = iota
	untraceable             // the survey has failed, or no probe may run
	byXID                   // the probe's response has to arrive before the server is lost
	byMarker                // no response is needed
)

// survey is the result of surveySQL. It comes from the session's own backend, and so from the same run of the server.
type survey struct {
	method   traceMethod
	timeline cluster.Timeline
	flushed  cluster.LSN
	expired  bool

	syncCommit string // empty: the survey has failed
}

// parseSurvey reads the result of surveySQL. decodable allows markers that logical decoding can show.
func parseSurvey(x exchange, decodable bool) survey {
	if x.failed || len(x.rows) != 1 || len(x.rows[0]) != 7 {
		return survey{method: untraceable}
	}
	r := x.rows[0]
	version, err1 := strconv.Atoi(r[3])
	timeline, err2 := strconv.ParseUint(r[4][:min(8, len(r[4]))], 16, 32) // a WAL file's name begins with it
	flushed, err3 := cluster.ParseLSN(r[5])
	if r[0] != "t" || err1 != nil || err2 != nil || err3 != nil {
		return survey{method: untraceable, syncCommit: r[6]}
	}
	v := survey{method: byXID, timeline: cluster.Timeline(timeline), flushed: flushed, syncCommit: r[6]}
	// r[0] and r[1] say whether every role may call the functions for the XID and for the marker. r[2] is wal_level.
	if r[1] == "t" && (decodable || (r[2] == "replica" && !pgmajors.DecodingOnDemand.In(version/10000))) {
		v.method = byMarker
	}
	return v
}

// AllowDecodableMarkers lets the session write markers although consumers of logical decoding may get them.
func (s *Session) AllowDecodableMarkers() { s.trace.decodable = true }

// Traces reports whether the session's writes on this server may get probes.
func (s *Session) Traces() bool { return s.trace.survey.method >= byXID }

// ExpireSurvey records that the server may have written much WAL since the last survey.
func (s *Session) ExpireSurvey() { s.trace.survey.expired = true }

// Survey returns what has to be answered before a client's messages are forwarded, or nil. A session that is never surveyed
// has no probes.
func (s *Session) Survey(next []byte) []byte {
	t := &s.trace
	due := t.survey.method == unsurveyed || t.survey.expired
	if !due || !s.Idle() || s.pinnedBy == PinReplication {
		return nil
	}
	var wanted, runs, synced bool
	eachMessage(next, func(m message) {
		runs, synced = runs || m.kind == 'Q' || m.kind == 'B', m.kind == 'S'
		// The verb is a guess of what the statement does. A BEGIN counts too, since no survey can run inside the
		// transaction. For a repeated survey, the session must have written before (writer).
		v := s.peekVerb(m)
		wanted = wanted || v == verbDML || v == verbWritingQuery || (v == verbBegin && (t.writer || t.survey.method == unsurveyed))
	})
	onlyPrepares := synced && !runs // many drivers block meanwhile, and the statement's Bind is early enough
	if !wanted || onlyPrepares {
		return nil
	}
	s.own = exchange{readies: ownReadies, purpose: toSurvey}
	return encodeOwn(surveySQL, nil, nil)
}

// SurveyResumed surveys a new server before Replay, if the session will be in a transaction there from the start.
func (s *Session) SurveyResumed(b *Server) error {
	s.trace.survey = (survey{})
	if s.begin == nil && (!s.trace.writer || !s.Waiting()) {
		return nil
	}
	x, err := runOwn(b, encodeQuery(surveySQL), 1)
	s.trace.survey = parseSurvey(x, s.trace.decodable)
	return err
}

// peekVerb returns the verb of a message that is not tracked yet.
func (s *Session) peekVerb(m message) verb {
	first, rest := cutCBytes(m.body)
	switch m.kind {
	case 'Q':
		return verbOf(first, s.routines.catalog)
	case 'P':
		return verbOf(cBytes(rest), s.routines.catalog)
	case 'B':
		if p := s.lookupStatement(cBytes(rest)); p != nil {
			return p.verb
		}
	}
	return verbOther
}
