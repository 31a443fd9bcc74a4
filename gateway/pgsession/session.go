// SPDX-License-Identifier: Apache-2.0

package pgsession

// A Session is what the gateway knows of one client's session, from reading the messages in both directions. It must
// answer two questions when the server is lost:
//
//  1. Can another server take over unnoticed? That needs all state to be known: settings and prepared statements are,
//     but a temporary table is not. A session with such state is "pinned", and ends with its server.
//  2. What became of the messages that have no answer? They are sent again if that is harmless, and otherwise get an
//     error that says whether they may have committed.
//
// Whatever is uncertain counts for the worse case. The manual's design page follows one session through a switchover, a
// crash and a commit in doubt.

// The transaction status of ReadyForQuery.
const (
	txIdle   = 'I'
	txOpen   = 'T'
	txFailed = 'E'
)

const (
	maxRetryBytes    = 8 << 10 // of one batch
	maxRetryBatches  = 16      // in one transaction
	maxSettingsBytes = 8 << 10 // bytes of tracked SET statements
	maxPreparedBytes = 4 << 20 // bytes of tracked Parse messages: a pooler gathers those of all its clients
	maxBatches       = 4096    // unanswered batches; also limits portals
	NameMax          = 63      // bytes of an identifier: NAMEDATALEN - 1
	maxEffects       = 16      // per prepared statement: Postgres allows only one non-empty command
	maxPortalBytes   = 1 << 10 // of a SET in a named portal
	maxPendingBytes  = 4 << 20 // bytes tracked for unanswered batches
)

// sessionPhase only ever advances.
type sessionPhase uint8

const (
	sessionOpen  sessionPhase = iota
	clientLeft                // it has sent Terminate
	sessionEnded              // the client was sent a FATAL error
)

// trackingLevel is how much of a session the gateway still follows.
type trackingLevel uint8

const (
	trackingAll       trackingLevel = iota
	trackingResponses               // a limit was exceeded, so any statement may do anything
	trackingNothing                 // responses can no longer be matched to requests
)

// Session tracks the state of a client's session that is needed to resume it on another server. It is not safe for
// concurrent use.
type Session struct {
	phase sessionPhase
	// tracking only ever gets worse, and anything but trackingAll has pinned the session for good.
	tracking trackingLevel

	// txStatus is the transaction status of the last ReadyForQuery that the client got. After the loss of a server,
	// the next one is brought into this status, or the client is told that it no longer holds.
	txStatus byte
	// batches are the requests that the client has begun and whose ReadyForQuery has not come, oldest first. A batch
	// is the messages up to a Sync or a simple Query. Only the last can be incomplete, and every response belongs to
	// the first. With trackingNothing the list is empty.
	batches []*batch
	// pendingBytes is the sum of the batches' own pendingBytes. Above maxPendingBytes, tracking stops.
	pendingBytes int
	// pipe follows the same requests message by message, and knows which one the server answers next.
	pipe pipeline
	// begin has the messages of a BEGIN, as long as nothing else of that transaction has been answered. The client has
	// then seen no data, so the transaction can begin again on another server. Otherwise it is nil.
	begin []byte
	// ranCommand: the open transaction has called an SQL function of pgquorum, which no rollback undoes. It is false
	// between transactions.
	ranCommand bool

	// What the client has yet to be told after the loss of a server. While one of the first three is set, the gateway
	// answers the client's messages itself: see Intercept.
	txLost        bool   // its transaction died with the server while it was idle; its next statement gets the error
	skipping      bool   // it has had an error, so its messages are discarded until the next Sync, as Postgres does
	deferredError []byte // the error for its next message: it was in the middle of a batch, and awaited nothing
	// commitError is the error for a COMMIT of the lost transaction, or nil. The new server would answer that COMMIT
	// with the tag ROLLBACK, which some drivers take for success.
	commitError []byte

	// lastFatal is the message with which the present server has ended the session, or nil. It is withheld from the
	// client, because what it means depends on whether another server takes over.
	lastFatal []byte
	// What has been written to the server since nothing was outstanding. A single small write that is answered with a
	// reset was never read, so it cannot be what has crashed the server: see crash.go.
	writes, written int // calls and bytes
	delivery        delivery

	// Why the session cannot move. pinnedBy is a reason that no inspection can dismiss, or "". DISCARD ALL clears it
	// and holds, unless pinnedForever is set.
	pinnedBy      string
	pinnedForever bool
	// holds are what the statements' text suggests that the session has on its server, such as cursors and advisory
	// locks. Any one pins it. They are a guess, which an "inspection" replaces: a query of the gateway's own, while
	// the session is idle.
	holds          []hold
	doubtsHolds    bool     // one was added or may have been released since the last inspection
	uninspected    bool     // the session may have changed since the last inspection
	uninspectable  bool     // it has used more custom settings than are tracked, so an inspection could miss one
	customSettings []string // their names: Postgres does not list them, so an inspection asks for each
	loginUser      string   // session_authorization at the login

	// weakCommits: it may have lowered synchronous_commit, at any time. Only a handover keeps such a session.
	weakCommits bool

	// Each of these belongs to the file of its type, which describes it.
	handover handover        // what is known of a planned loss of the server
	listener listenerMove    // what lets a session with LISTEN move
	routines routineUse      // which functions it may have run, and what those may have done
	schema   schemaWatch     // whether its knowledge of the database's code is current
	commits  commitWatch     // whether a cancel may have ended a commit's wait for the standbys
	level    commitLevel     // whether its synchronous_commit lets commits skip that wait
	trace    tracer          // what makes its commits findable in the WAL
	stale    staleStatements // its prepared statements that no longer fit their tables
	program  clientProgram   // whether the client may be a script that would go on after an error

	// own is the gateway's own statements on this connection, whose responses the client must not get.
	own       exchange
	reread    rereadPhase // how far an unanswered query is on its way to the next server
	hidesRest bool        // the rest of the server's present, long message is such a response
	sendsRest bool        // the client may be in the middle of a long message, so nothing may be sent in between

	// reported has the last ParameterStatus value of each setting that the client was sent. The next server must
	// report the same, apart from mayDiffer. reportedBeforeTx has the earlier values of those that have changed in
	// the open transaction, to which its loss reverts them. It is empty between transactions.
	reported         map[string]string
	reportedBeforeTx map[string]string
	context          string // caches parseContext; empty whenever reported has changed since

	// What the next server is sent, in this order, to become the same session.
	settings []effect          // committed SET statements, oldest first
	prepared preparedSet       // named statements that the server has confirmed
	unnamed  preparedStatement // the unnamed statement
	// pendingSettings are the SET statements of the open transaction. They join settings only if it commits.
	pendingSettings []effect

	// portals has what executing each portal would do. One that only reads or writes rows has no entry.
	portals       map[string][]effect
	lastPortal    string              // the portal of the latest Bind
	lastSignature *statementSignature // the column and parameter types of its statement, if that has a name

	// spare is memory for reuse, and has nothing to do with a session's spare login at a standby.
	spare spares
}

// NewSession returns the state of a client that is logging in.
func NewSession() *Session {
	return &Session{txStatus: txIdle, reported: map[string]string{}, reportedBeforeTx: map[string]string{}, portals: map[string][]effect{}}
}

// SetParameters records the first server's ParameterStatus values.
func (s *Session) SetParameters(reported map[string]string) {
	s.reported, s.loginUser = reported, reported["session_authorization"]
}

// Full reports whether the client must wait for responses before more messages are forwarded.
func (s *Session) Full() bool { return len(s.batches) >= maxBatches }

// Waiting reports whether a response is outstanding.
func (s *Session) Waiting() bool { return len(s.batches) > 0 || s.tracking == trackingNothing }

// Cancel records a CancelRequest. The outstanding batches will not be retried.
func (s *Session) Cancel() {
	for _, bt := range s.batches {
		bt.cancelled = true
		bt.forbidRetry()
	}
}

// Cancelled reports whether one of those batches is still outstanding.
func (s *Session) Cancelled() bool { return len(s.batches) > 0 && s.batches[0].cancelled }

// InTransaction reports whether a transaction is open or a response is outstanding.
func (s *Session) InTransaction() bool { return s.txStatus != txIdle || s.Waiting() }
