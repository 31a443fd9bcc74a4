// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// A session's advisory locks go with a switchover (PROTOCOL 16.36). A standby grants such locks, and keeps them through its
// promotion. So the gateway takes them on the session's "spare", its idle login at the next primary, while the old primary
// still holds them for it. They are thus never free.
//
// A lock that was taken twice needs two unlocks, and pg_locks shows no counts. So the gateway counts on the session itself:
//
//  1. In a transaction, it takes each lock once more at the transaction's level, which keeps competitors out.
//  2. After a savepoint, it unlocks each until Postgres says that none is left, and locks it as often again.
//  3. It commits. After an error the counts are unknown, so the session ends. The savepoint keeps the locks of step 1 until
//     the client has been told.

// heldLocksSQL lists the session's locks. A key is one bigint, k, if wide is true, and otherwise two integers, a and b.
const heldLocksSQL = `(SELECT objsubid = 1 AS wide, mode = 'ShareLock' AS shared, (classid::int8 << 32) | objid::int8 AS k,
	classid::int4 AS a, objid::int4 AS b FROM pg_lock_status() WHERE locktype = 'advisory' AND pid = pg_backend_pid()) held`

// onHeldLock returns the call of a function, in the variant for a row of heldLocksSQL.
func onHeldLock(function string) string {
	return fmt.Sprintf("CASE WHEN wide AND shared THEN %[1]s_shared(k) WHEN wide THEN %[1]s(k) WHEN shared THEN %[1]s_shared(a, b) ELSE %[1]s(a, b) END", function)
}

// countLocksSQL has the statements of the three steps. A row is a lock, how often it was unlocked, and how often locked again.
func countLocksSQL() []string {
	return []string{
		"BEGIN ISOLATION LEVEL READ COMMITTED",
		"SET LOCAL statement_timeout = 0",
		"SET LOCAL search_path = pg_catalog, pg_temp",
		"SELECT FROM (SELECT " + onHeldLock("pg_try_advisory_xact_lock") + " AS got FROM " + heldLocksSQL + ") tried WHERE NOT got", // it returns no row
		"SAVEPOINT pgquorum",
		"SELECT wide, shared, k, a, b, n, (SELECT count(*) FROM generate_series(1, n) WHERE " + onHeldLock("pg_try_advisory_lock") + ") FROM " + heldLocksSQL +
			", LATERAL (WITH RECURSIVE u (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM u WHERE " + onHeldLock("pg_advisory_unlock") + ") SELECT max(i) AS n FROM u) counted",
		"COMMIT",
	}
}

var uncountedFatal = encodeError("FATAL", "57P01", "the primary is about to change, and this session cannot be resumed: its advisory locks could not be counted")

// Locks are the advisory locks that a session has held since its last statement.
type Locks struct{ held []heldLock }

type heldLock struct {
	wide, shared bool
	k            int64
	a, b         int32
	count        int
}

// parseLocks reads the rows of countLocksSQL. It returns nil unless each lock is held as often as before.
func parseLocks(x exchange) *Locks {
	if x.failed {
		return nil
	}
	locks := &Locks{}
	for _, r := range x.rows {
		var l heldLock
		var retaken int
		if _, err := fmt.Sscan(strings.Join(r, " "), &l.wide, &l.shared, &l.k, &l.a, &l.b, &l.count, &retaken); err != nil || retaken != l.count {
			return nil
		}
		locks.held = append(locks.held, l)
	}
	return locks
}

// takeSQL waits for a moment, because the spare of a lock's last holder may still be exiting.
func (l *Locks) takeSQL() string {
	var sql strings.Builder
	sql.WriteString("SET LOCAL search_path = pg_catalog; SET LOCAL lock_timeout = 200")
	for _, h := range l.held {
		function, key := "pg_advisory_lock", fmt.Sprintf("'%d'::int4, '%d'::int4", h.a, h.b)
		if h.shared {
			function += "_shared"
		}
		if h.wide {
			key = fmt.Sprintf("'%d'::int8", h.k)
		}
		fmt.Fprintf(&sql, "; SELECT count(%s(%s)) FROM generate_series(1, %d)", function, key, h.count)
	}
	return sql.String()
}

// Take acquires the locks on a spare. After an error that may hold some of them, and has to be closed.
func (l *Locks) Take(b *Server) error {
	x, err := runOwn(b, encodeQuery(l.takeSQL()), 1)
	if err == nil && x.failed {
		return errors.New("the standby does not grant them")
	}
	return err
}

// MayMoveLocks reports whether the session may hold an advisory lock, and nothing that a switchover cannot move.
func (s *Session) MayMoveLocks() bool { return s.holdsOnlyMovable(pinLock) }

// CountLocks returns the messages that count the session's advisory locks, or nil unless it is idle.
func (s *Session) CountLocks() (messages []byte) {
	if !s.Idle() {
		return nil
	}
	s.own = exchange{readies: ownReadies, purpose: toCountLocks}
	for _, sql := range countLocksSQL() {
		messages = slices.Concat(messages, encodeRun(ownStatement, sql, nil, nil), closeOwn)
	}
	return slices.Concat(messages, syncMessage, closeOwn, syncMessage)
}

// finishCount takes the server's answer to the messages of CountLocks.
func (s *Session) finishCount() {
	s.handover.locks = parseLocks(s.own)
	if s.handover.locks == nil {
		s.phase = sessionEnded
	}
}

// CountedLocks returns the result of CountLocks, or nil if the client has sent anything since.
func (s *Session) CountedLocks() *Locks { return s.handover.locks }

// ExpectLocks records that a spare holds CountedLocks, and that the lost server has held them until it stopped. It precedes
// ServerLost.
func (s *Session) ExpectLocks() { s.handover.locksMove = true }

// MovingLocks returns the locks without which the session must not be resumed, or nil.
func (s *Session) MovingLocks() *Locks {
	if !s.handover.locksMove {
		return nil
	}
	return s.handover.locks
}

// lockingPins are the holds behind which there may be an advisory lock.
var lockingPins = []string{pinLock, pinLongStatement, pinQueryString, "DO", "CALL"}

var transactionLockFunctions = []nameHash{
	hashName("pg_advisory_xact_lock"), hashName("pg_advisory_xact_lock_shared"),
	hashName("pg_try_advisory_xact_lock"), hashName("pg_try_advisory_xact_lock_shared"),
}

// MayHoldAdvisoryLock reports whether the client may have been told that it has an advisory lock which it still holds
// (PROTOCOL 16.53). That is so whenever the session's state is not known.
func (s *Session) MayHoldAdvisoryLock() bool {
	u := &s.routines
	isUnknown := s.pinnedBy != "" || s.tracking == trackingNothing || u.pinReason() != "" || (u.unverified && u.catalog == nil)
	bySession := slices.ContainsFunc(s.holds, func(h hold) bool { return slices.Contains(lockingPins, h.why) })
	return isUnknown || bySession || (s.txStatus != txIdle && u.namesTransactionLock)
}
