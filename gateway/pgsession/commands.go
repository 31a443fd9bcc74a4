// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/cluster/command"
)

// The SQL functions in schema pgquorum can run "commands", such as a switchover or a write to the key-value store. No
// rollback undoes those. So if the server is lost, a transaction that may have called one is never sent to the next
// server, and its client is never told to retry (PROTOCOL 16.27).

// commandFunctions are the functions in schema pgquorum that change the cluster or its key-value store.
var commandFunctions = sync.OnceValue(func() (all []string) {
	for _, s := range command.All() {
		for _, f := range s.Functions {
			if !s.ReadOnly {
				all = append(all, s.FunctionName(f))
			}
		}
	}
	return all
})

// callsPgquorumCommand reports whether the words of a statement change the cluster or its key-value store.
func callsPgquorumCommand(w []string) bool {
	for i, word := range w {
		// Only the store's names are distinctive enough without their schema.
		if (strings.HasPrefix(word, "store_") || (i > 0 && w[i-1] == "pgquorum")) && slices.Contains(commandFunctions(), word) {
			return true
		}
	}
	return false
}

const msgCommandInDoubt = "the server has restarted, changed or become unreachable, and this transaction may have run a pgquorum command, " +
	"which no rollback undoes: check its effect before you retry it"

// recordCommands notes whether the open transaction has run a command.
//
// A batch is the client's messages up to a Sync or a simple Query, with an effect for each statement. The hazards in
// s.routines are what any statement of the session may do through the functions that it calls.
func (s *Session) recordCommands(bt *batch) {
	for _, e := range bt.effects {
		s.ranCommand = s.ranCommand || e.command
		if e.command && e.kind == txNone { // it is a PREPARE, so any later statement may run it
			s.routines.hazards |= runsCommand
		}
	}
	s.ranCommand = s.ranCommand && s.txStatus != txIdle
}

// commandInDoubt reports whether the open work may include a command that the unanswered statements do not show.
func (s *Session) commandInDoubt() bool {
	return s.ranCommand || (s.routines.has(runsCommand) && s.InTransaction())
}
