// SPDX-License-Identifier: Apache-2.0

package pgsession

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
	maxBatches       = 4096    // unanswered batches; also limits portals and prepared statements
	NameMax          = 63      // bytes of an identifier: NAMEDATALEN - 1
	maxEffects       = 16      // per prepared statement: Postgres allows only one non-empty command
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

// Session tracks the state of a client's session that is needed to resume it on another server.
type Session struct {
	phase         sessionPhase
	tracking      trackingLevel
	txStatus      byte     // transaction status, as the client knows it
	batches       []*batch // sent and not fully answered, oldest first
	pinnedBy      string   // why it cannot move to another server, besides holds
	pinnedForever bool     // not even DISCARD ALL unpins it
	txLost        bool     // the transaction died with its server, and the client does not know yet
	skipping      bool     // messages are discarded until the next Sync, as after any error
	pendingBytes  int      // see maxPendingBytes
	begin         []byte   // the BEGIN of an open transaction in which nothing else was answered
	commitError   []byte   // the error for a COMMIT of a lost transaction; nil: there is none
	ranCommand    bool     // the open transaction has run a command of pgquorum
	lastFatal     []byte   // the server's session-ending message, if any
	deferredError []byte   // the error for the client's next message: it was mid-batch, awaiting nothing

	holds          []hold   // they pin it too
	doubtsHolds    bool     // an inspection may find fewer
	uninspected    bool     // it has sent statements since the last inspection
	uninspectable  bool     // it has used more custom settings than are tracked
	customSettings []string // names
	loginUser      string   // session_authorization at the login
	listener       listenerMove
	routines       routineUse
	schema         schemaWatch
	commits        commitWatch
	trace          tracer
	stale          staleStatements

	own       exchange
	reread    rereadPhase
	hidesRest bool // see HidesRest
	sendsRest bool // the client may be in the middle of a message that gets no response

	pipe    pipeline
	program clientProgram

	writes, written int // writes and bytes since nothing was outstanding
	delivery        delivery

	reported         map[string]string   // ParameterStatus values, as the client knows them
	reportedBeforeTx map[string]string   // their values before the open transaction, where different
	context          string              // see parseContext; empty: not computed
	settings         []effect            // committed SET statements, oldest first
	pendingSettings  []effect            // those of the open transaction
	prepared         []preparedStatement // oldest first
	unnamed          preparedStatement   // the unnamed statement
	portals          map[string][]effect // effects of executing each portal, if it has any

	lastPortal    string              // the portal of the latest Bind
	lastSignature *statementSignature // the signature of its statement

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
