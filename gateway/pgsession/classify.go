// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

// Reads from the text of a statement what it does to its transaction and its session: its "effect". After the loss of a
// server, the effects decide whether unanswered statements may have committed, and what the next server has to be sent.
// A statement "pins" its session if it may leave state that cannot be made again, so that the session ends with its
// server.
//
// This is no parser. Only exact, well-known forms count as BEGIN, COMMIT, ROLLBACK or a setting that can be repeated.
// Similar ones get txUnknown, or pin the session.

// txKind is what a statement does to its transaction.
type txKind uint8

const (
	txNone     txKind = iota
	txBegin           // and nothing else, so it can be retried
	txCommit          // and nothing else
	txRollback        // and nothing else
	txUnknown         // it may do any of these
)

// effect is what a statement does to its session, as far as its SQL shows. For functions, see routineEffects.
type effect struct {
	kind               txKind
	pins               string // why it pins the session; empty: it does not
	setting            string // the setting that it changes
	sql                string // the SQL that repeats the change
	resets             resetScope
	releases           string // the reason for pinning that it may end
	name               string // of what it deallocates, holds, releases or executes; empty: unknown, but all if it releases
	mayChange          string // settings that it may change to values that only the server knows, separated by spaces
	startsWithRollback bool   // txUnknown, but starts with ROLLBACK
	discards           bool   // it is DISCARD PLANS, SEQUENCES or TEMP
	toSavepoint        bool   // it is ROLLBACK TO SAVEPOINT
	command            bool   // see callsPgquorumCommand
	weakens            bool   // it may lower synchronous_commit, so that a commit does not wait for standbys
}

// isReset reports whether the statement is one with which pools reset a session: DISCARD, RESET ALL, CLOSE ALL, UNLISTEN *,
// SET SESSION AUTHORIZATION or pg_advisory_unlock_all().
func (e effect) isReset() bool {
	return e.discards || e.setting == "session_authorization" ||
		e.resets == resetEverything || e.resets == resetSettings || (e.releases != "" && e.name == "" && e.pins == "")
}

// resetScope is the session state that a statement resets.
type resetScope uint8

const (
	resetNothing resetScope = iota
	resetSettings
	resetStatement
	resetStatements
	resetEverything
)

const beginMode = `(isolation\s+level\s+(serializable|repeatable\s+read|read\s+(un)?committed)|read\s+(only|write)|(not\s+)?deferrable)`

var (
	// beginPattern matches a BEGIN that Postgres accepts. After an invalid one, the next statement would autocommit.
	beginPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)^(begin(\s+(work|transaction))?|start\s+transaction)(\s+` + beginMode + `((\s*,\s*|\s+)` + beginMode + `)*)?$`)
	})
	endPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(commit|end|rollback|abort)( work| transaction)?$`) })
	// setConfigPattern matches a set_config call that is equivalent to SET.
	setConfigPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)^select\s+(?:pg_catalog\.)?set_config\s*\(\s*'([a-z_][a-z0-9_.]*)'\s*,\s*'[\w/+:. -]*'\s*,\s*false\s*\)\s*$`)
	})
	// twoPhasePattern matches the end of a two-phase commit, and rollbackToPattern a rollback to a savepoint.
	twoPhasePattern   = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?i)^(commit|rollback)\s+prepared\s+'`) })
	rollbackToPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)^(rollback|abort)(\s+(work|transaction))?\s+to\s`)
	})
)

// classify returns the effects of a query string. When in doubt, it overestimates.
func classify(text string) []effect {
	parts, ok := splitStatements(text)
	if !ok {
		return []effect{{kind: txUnknown, pins: "a query that the gateway cannot split into statements"}}
	}
	all := make([]effect, max(len(parts), 1))
	for i, p := range parts {
		all[i] = classifyStatement(p.text, p.bare)
		if len(parts) > 1 && all[i].kind != txNone {
			all[i].kind = txUnknown // it is one of several statements
		}
		if all[i].kind == txUnknown {
			first := words(p.bare)[0]
			all[i].startsWithRollback = first == "rollback" || first == "abort"
		}
	}
	return all
}

// classifyStatement classifies one statement. body is its SQL without comments.
func classifyStatement(text, body string) effect {
	masked := maskLiterals(body)
	w := words(masked.text)
	if len(w) == 0 {
		return effect{}
	}
	// A lone set_config counts as SET. The exceptions do more than that, and are left to classifyHolds.
	if set := setConfigPattern().FindStringSubmatch(body); set != nil && !slices.Contains([]string{"synchronous_commit", "seed"}, strings.ToLower(set[1])) &&
		!strings.Contains(strings.ToLower(body), "pg_temp") {
		return effect{setting: strings.ToLower(set[1]), sql: text}
	}
	// Holds are what a statement may leave on its server, such as a cursor, a lock or a temporary table.
	e := classifyHolds(body, masked, w)
	switch w[0] {
	case "begin", "start":
		e.kind = txUnknown
		if beginPattern().MatchString(body) {
			e.kind = txBegin
		}
	case "commit", "end", "rollback", "abort":
		e = classifyTxEnd(w, body, e)
	case "prepare":
		if len(w) > 1 && w[1] == "transaction" { // it ends the transaction, whatever the outcome
			e = effect{kind: txCommit}
		}
		e.command = callsPgquorumCommand(w)
	case "set", "reset", "discard", "deallocate":
		e = classifySet(words(body), body, text, e.pins)
	default:
		// A command, such as a switchover, is an SQL function of pgquorum that no rollback undoes.
		if callsPgquorumCommand(w) || (w[0] == "do" && callsPgquorumCommand(words(body))) {
			e.kind, e.command = txUnknown, true
		}
	}
	return e
}

// classifyTxEnd classifies COMMIT and ROLLBACK.
func classifyTxEnd(w []string, body string, e effect) effect {
	e.kind = txCommit
	if w[0] == "rollback" || w[0] == "abort" {
		e.kind = txRollback
	}
	switch {
	case endPattern().MatchString(strings.Join(w, " ")):
	case twoPhasePattern().MatchString(body): // it ends another transaction than the session's
		e.kind = txNone
	case rollbackToPattern().MatchString(body):
		e.kind, e.toSavepoint = txNone, true
	default: // such as COMMIT AND CHAIN
		e.kind = txUnknown
	}
	return e
}

// words returns the lower-case words of a statement.
func words(text string) []string {
	return strings.FieldsFunc(strings.ToLower(text), func(r rune) bool {
		return r < 0x80 && r != '_' && r != '$' && (r < '0' || (r > '9' && r < 'a') || r > 'z')
	})
}
