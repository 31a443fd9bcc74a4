// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"encoding/binary"
	"math/rand/v2"
	"strings"
	"testing"
)

func dataRow(columns ...string) []byte {
	body := binary.BigEndian.AppendUint16(nil, uint16(len(columns)))
	for _, c := range columns {
		body = append(binary.BigEndian.AppendUint32(body, uint32(len(c))), c...)
	}
	return encode('D', body)
}

// answerCount has a session's locks counted, and returns what its client gets.
func answerCount(s *Session, answer []byte) string {
	if s.CountLocks() == nil {
		return "it is not idle"
	}
	return summarize(s.TrackBackend(append(append(answer, parseMessage("Z I")...), parseMessage("Z I")...)))
}

const tookLock = "Q select pg_advisory_lock(1) | > C | > Z I"

// TestCountLocks: the client sees nothing of a count, unless that may have changed its locks (PROTOCOL 16.36).
func TestCountLocks(t *testing.T) {
	for _, c := range []struct {
		answer     []byte
		told, take string
	}{
		{dataRow("t", "f", "-9223372036854775808", "-2147483648", "0", "3", "3"), "", "pg_advisory_lock('-9223372036854775808'::int8)) FROM generate_series(1, 3)"},
		{dataRow("f", "t", "8589934591", "1", "-1", "1", "1"), "", "pg_advisory_lock_shared('1'::int4, '-1'::int4)) FROM generate_series(1, 1)"},
		{dataRow("t", "f", "1", "0", "1", "3", "2"), "57P01", ""},
		{dataRow("t", "f", "1); drop", "0", "1", "1", "1"), "57P01", ""},
		{parseMessage("E 57014"), "57P01", ""},
	} {
		s := NewSession()
		play(s, tookLock)
		told, locks := answerCount(s, c.answer), s.CountedLocks()
		if told != c.told || s.Ended() != (c.told != "") || (locks == nil) != (c.take == "") {
			t.Errorf("%q: the client gets %q, and the locks are %v", c.answer, told, locks)
		} else if locks != nil && !strings.HasSuffix(locks.takeSQL(), c.take) {
			t.Errorf("%q: the spare gets %s", c.answer, locks.takeSQL())
		}
	}
}

// TestLocksMoveOnlyAsCounted: in random histories, a session with a lock outlasts its server exactly if the lock was counted after
// its last message, is on its spare, and nothing else pins it (PROTOCOL 16.36).
func TestLocksMoveOnlyAsCounted(t *testing.T) {
	moves := 0
	for seed := range uint64(*seeds) {
		rng, s := rand.New(rand.NewPCG(seed, 2)), NewSession()
		play(s, tookLock)
		counted, pinned := false, false
		for over := false; !over; {
			switch rng.IntN(8) {
			case 0:
				play(s, "Q select pg_advisory_unlock(2) | > C | > Z I")
				counted = false
			case 1:
				play(s, "P - select 1 | S | > 1 | > Z I")
				counted = false
			case 2:
				play(s, []string{"Q create temp table t ()", "Q listen a", "Q select setseed(0)"}[rng.IntN(3)]+" | > C | > Z I")
				counted, pinned = false, true
			case 3, 4:
				counted = answerCount(s, dataRow("t", "f", "1", "0", "1", "1", "1")) == ""
			default:
				taken := rng.IntN(4) > 0
				if taken {
					s.ExpectLocks()
				}
				over = s.ServerLost().Over != ""
				if want := counted && taken && !pinned; over == want || (want && s.MovingLocks() == nil) {
					t.Fatalf("seed %d: counted %t, taken %t, pinned %t, and the session ends: %t", seed, counted, taken, pinned, over)
				}
				if !over {
					moves++
				}
				s.Resumed()
				counted = false
			}
		}
	}
	if moves < *seeds/10 {
		t.Errorf("only %d sessions have moved", moves)
	}
}

// TestMayHoldAdvisoryLock: only a session that is known to have no such lock outlasts the gateway's lease (PROTOCOL 16.53).
func TestMayHoldAdvisoryLock(t *testing.T) {
	const transactionLock = "Q begin | > C | > Z T | Q select pg_try_advisory_xact_lock(1) | > C | > Z T"
	for history, want := range map[string]bool{
		"Q select 1 | > C | > Z I":                    false,
		"Q create temp table t (i int) | > C | > Z I": false,
		"Q listen jobs | > C | > Z I":                 false,
		"Q call lead() | > C | > Z I":                 true,
		tookLock:                                      true,
		tookLock + " | Q select 1":                    true,
		tookLock + " | Q discard all | > C | > Z I":   false,
		transactionLock + " | Q select 1":             true,
		transactionLock + " | Q commit | > C | > Z I": false,
	} {
		s := NewSession()
		play(s, history)
		s.routines.catalog = nil
		if !want && s.routines.unverified && !s.MayHoldAdvisoryLock() {
			t.Errorf("%s: it has no lock, although its database's routines are not known", history)
		}
		s.UseCatalog(&Catalog{})
		if got := s.MayHoldAdvisoryLock(); got != want {
			t.Errorf("%s: it may hold one: %t", history, got)
		}
	}
}
