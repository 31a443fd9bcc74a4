// SPDX-License-Identifier: Apache-2.0

package pgsession

import "testing"

// TestWeakCommits: only a handover keeps a session that has lowered synchronous_commit, and it excuses nothing else
// (PROTOCOL 16.13.b).
func TestWeakCommits(t *testing.T) {
	const (
		done  = " | > C | > Z I"
		local = "Q begin | > C | > Z T | Q set local synchronous_commit to off | > C | > Z T | Q commit" + done
	)
	for script, kept := range map[string]bool{
		local:                                   true,
		local + " | Q discard all" + done:       true,
		"Q set synchronous_commit = off" + done: true,
		"Q select set_config('synchronous_commit', 'off', true), f()" + done:                 true,
		"Q select set_config('synchronous_commit', 'off', true), pg_advisory_lock(1)" + done: false,
		"Q select set_config('synchronous_commit', 'off', true), setseed(0)" + done:          false,
		local + " | Q create temp table t ()" + done:                                         false,
	} {
		s := NewSession()
		play(s, script+thenShutdown)
		s.ExpectHandover()
		if v := s.ServerLost(); (v.Over == "") != kept || !s.NeedsHandover() || s.PinnedBy() == "" {
			t.Errorf("%s: a handover ends it with %q; it needs one: %t", script, v.Over, s.NeedsHandover())
		}
		if v := s.ServerLost(); v.Over == "" {
			t.Errorf("%s: it outlasts a crash after the handover", script)
		}
	}
}
