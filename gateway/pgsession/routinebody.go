// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

// Reads the code of a function or procedure (routine) for what it may do to the session that calls it. The main
// question is whether it leaves state, such as a setting or a temporary table, which a session would lack on the next
// server. An "inspection", the gateway's own query for a session's state, finds most of that. State that it cannot find
// "pins" the session, which then ends with its server.
//
// The code is not parsed, but searched for words and patterns, and what is unclear counts as the worse case. A "probe"
// is a statement that the gateway adds to a write, and its "label" a comment with the client's SQL, for
// pg_stat_activity.

// hazard is a set of things that a routine may do, and that the text of its call does not show.
type hazard uint32

const (
	leavesState      hazard = 1 << iota // that an inspection finds
	leavesUnlisted                      // state that no inspection finds
	runsCommand                         // see callsPgquorumCommand
	hidesWrite                          // it is not declared volatile, but Postgres lets it call a routine that writes
	hidesWarnings                       // it sets client_min_messages
	lowersCommit                        // it may set synchronous_commit to local or remote_write
	storesCommit                        // it may store a value of that, as for a role or in a subscription
	computesQuery                       // which could call anything
	actsWithoutXID                      // as NOTIFY does
	actsOutside                         // it is not known that a rollback undoes it
	writesUnlogged                      // its database has unlogged tables
	readsQueryString                    // it could see, and store, a probe in a query string
	altersInserts                       // a trigger or rule may change how many rows an INSERT reports
	readsActivity                       // it could see a probe's label in pg_stat_activity
	defersTriggers                      // its database has triggers that may run at the commit
	createsTrigger                      // as the setup function of an audit schema does
	runsUnseen                          // it runs code that is not in its text, such as a computed command
)

// routineEffects is what some routines may do to a session.
type routineEffects struct {
	hazards  hazard
	settings []string // the custom settings that they name
	culprit  string   // one that leaves the worst kind of state, for messages
	outsider string   // one that has actsOutside, likewise
}

func (e *routineEffects) has(h hazard) bool { return e.hazards&h != 0 }

// merge adds other, and reports whether that was news.
func (e *routineEffects) merge(other routineEffects) (changed bool) {
	hazards, settings := e.hazards, len(e.settings)
	if (other.has(leavesUnlisted) && !e.has(leavesUnlisted)) || (other.has(leavesState) && e.culprit == "") {
		e.culprit = other.culprit
	}
	if other.has(actsOutside) && e.outsider == "" {
		e.outsider = other.outsider
	}
	e.hazards |= other.hazards
	for _, name := range other.settings {
		e.addSetting(name)
	}
	return e.hazards != hazards || len(e.settings) != settings
}

// addSetting records a change of a setting for the whole session. Postgres does not list custom settings, whose names
// have a dot, so an inspection has to ask for each by its name. One whose name is incomplete or computed cannot be
// found.
func (e *routineEffects) addSetting(name string) {
	e.hazards |= leavesState
	switch {
	case slices.Contains(e.settings, name):
	case name == "seed", !settingNamePattern().MatchString(name), strings.HasSuffix(name, "."), len(e.settings) == maxHolds:
		e.hazards |= leavesUnlisted
	case strings.Contains(name, "."):
		e.settings = append(e.settings, strings.Clone(name))
	}
}

// addPin records what would pin a session if its client had written it.
func (e *routineEffects) addPin(why string) {
	switch {
	case slices.Contains(inspectablePins, why):
		e.hazards |= leavesState
	case why != "":
		e.hazards |= leavesUnlisted
	}
}

// statementStart matches where a statement of SQL or PL/pgSQL may begin, in text without semicolons.
const statementStart = `(?:^|\b(?:begin|then|else|loop|atomic)\s+)`

var (
	bodySetPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(statementStart + `(?:re)?set\b\s*(?:session\s+)?((?:\s*\.\s*|[^\s=.])*)`)
	})
	bodyCommandPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(statementStart + `(listen|unlisten|prepare|deallocate|discard|load|do|declare\s.*\swith\s+hold)(?:$|\s+[^\s:=])`)
	})
	// bodyExecutePattern captures the literal with which dynamic SQL begins, if it does.
	bodyExecutePattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`\bexecute\b[\s(]*(?:(?:pg_catalog\.)?format\s*\(\s*)?e?('\d+')?`)
	})
	// definitionPattern matches the definition of a routine, and blockPattern a DO. Their literals are code.
	definitionPattern = lazyPattern(`(?i)\bcreate\s+(?:or\s+replace\s+)?(?:function|procedure)\b`)
	blockPattern      = lazyPattern(statementStart + `do\b\s*(?:e?'|u&|\$|language\b)`)
	languagePattern   = lazyPattern(`\blanguage\s*('\d+'|"?\w+)`)
	// interpreterSQLPattern matches the ways in which PL/Python, PL/Perl, PL/Tcl, PL/v8 and others run SQL.
	interpreterSQLPattern = lazyPattern(`(?i)execute|prepare|cursor|\bspi[_.]`)
	// interpreterStatePattern matches the session variables of PL/Python and PL/Perl.
	interpreterStatePattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\bGD\b|_SHARED\b`) })
)

// dataCommands are those in which a computed part is taken for a name or a condition, and not for a query.
var dataCommands = []string{"insert", "update", "delete", "merge", "create", "alter", "drop", "truncate", "refresh", "notify", "grant", "revoke", "comment", "analyze", "lock", "copy"}

// maxBodyDepth limits the nesting of literals that are read as SQL.
const maxBodyDepth = 4

// readBody adds the effects of code in SQL or PL/pgSQL.
func (e *routineEffects) readBody(code string, depth int) {
	parts, ok := splitStatements(code)
	if !ok || depth > maxBodyDepth {
		e.readOpaque(code)
		return
	}
	var literals []string
	computed := false
	for _, p := range parts {
		m := maskLiterals(withoutEscapedQuotes(strings.ToLower(p.bare)))
		if !m.sure {
			e.readOpaque(p.bare)
			continue
		}
		e.readStatement(m)
		e.readEnclosedCode(m, depth)
		computed = e.readCommands(m, depth) || computed
		if !slices.Contains(words(m.text), "raise") { // the text of a message is no code
			literals = append(literals, unquoteAll(m)...)
		}
	}
	if computed {
		e.hazards |= runsUnseen
		e.readPieces(literals, depth)
	}
}

// readCommands adds the effects of the known commands that a statement runs as strings. It reports whether there is
// also a computed one.
func (e *routineEffects) readCommands(m maskedText, depth int) (computed bool) {
	if w := words(m.text); !runsPrepared(w) && !executesString(w) {
		return false
	}
	known, computed := commandsRunBy(m)
	for _, command := range known {
		e.readBody(command, depth+1)
	}
	return computed
}

// readEnclosedCode adds the effects of the code in a DO, or in a routine that a statement defines: that may be gone
// again before any catalog has it.
func (e *routineEffects) readEnclosedCode(m maskedText, depth int) {
	if !blockPattern().MatchString(m.text) && !definitionPattern().MatchString(m.text) {
		return
	}
	readable := !strings.Contains(m.text, someValue)
	for _, found := range languagePattern().FindAllStringSubmatch(m.text, -1) {
		language, _ := m.constant(strings.TrimPrefix(found[1], `"`))
		readable = readable && (&routine{language: language}).readable()
	}
	if !readable {
		e.hazards |= runsUnseen
	}
	for _, code := range unquoteAll(m) {
		e.readBody(code, depth+1)
	}
}

// readPieces reads the literals from which a computed command may be put together. They show a part of what it does,
// such as a command of pgquorum, or a setting that a known extension changes.
func (e *routineEffects) readPieces(literals []string, depth int) {
	awaitsSet := false // an UPDATE or ALTER has begun, and its SET has yet to come
	for _, text := range literals {
		w := words(text)
		if len(w) == 0 {
			continue
		}
		if awaitsSet && w[0] == "set" { // the rest of an UPDATE
			text = "update " + text
		}
		awaitsSet = (awaitsSet || slices.Contains(w, "update") || w[0] == "alter") && !slices.Contains(w, "set")
		e.readBody(text, depth+1)
	}
}

// readStatement adds the effects of one statement in lower case, without those of the code in its literals.
func (e *routineEffects) readStatement(m maskedText) {
	w := words(m.text)
	if slices.Contains(w, "set_config") {
		e.readSetConfig(m)
	}
	if callsPgquorumCommand(w) {
		e.hazards |= runsCommand
	}
	if !strings.Contains(m.text, "pg_temp.") { // it is in a search path
		w = slices.DeleteFunc(w, func(word string) bool { return word == "pg_temp" })
	}
	if why := pinningWordOf(w); why != pinTemporary || !strings.Contains(strings.Join(w, " "), "on commit drop") {
		e.addPin(why)
	}
	if found := bodySetPattern().FindStringSubmatch(m.text); found != nil && !slices.Contains([]string{"local", "transaction", "constraints"}, found[1]) {
		e.addSetting(strings.ReplaceAll(found[1], `"`, ""))
	}
	if found := bodyCommandPattern().FindStringSubmatch(m.text); found != nil {
		e.hazards |= leavesState
		e.addPin(pinningCommands[found[1]])
	}
	if !runsPrepared(w) {
		return
	}
	for _, found := range bodyExecutePattern().FindAllStringSubmatch(m.text, -1) {
		if first := words(unquote(m.literal(found[1]))); len(first) == 0 || !slices.Contains(dataCommands, first[0]) {
			e.hazards |= computesQuery
		}
	}
}

func (e *routineEffects) readSetConfig(m maskedText) {
	for _, at := range setConfigCallPattern().FindAllStringIndex(m.text, -1) {
		arguments := splitArguments(m.text[at[1]:])
		if len(arguments) != 3 {
			e.hazards |= leavesUnlisted
			continue
		}
		name, quoted := m.constant(strings.TrimSuffix(arguments[0], "::text")) // as Postgres prints a view
		switch local, _ := m.constant(arguments[2]); {
		case local == "true" || local == "t":
		case quoted:
			e.addSetting(name)
		default:
			e.hazards |= leavesUnlisted
		}
	}
}

// readOpaque adds the effects of code that cannot be split into statements, such as that of another language.
func (e *routineEffects) readOpaque(code string) {
	w := words(code)
	e.hazards |= leavesState
	e.addPin(pinningWordOf(w))
	if hiddenSettingPattern().MatchString(code) || interpreterStatePattern().MatchString(code) {
		e.hazards |= leavesUnlisted
	}
	if interpreterSQLPattern().MatchString(code) || executesString(w) {
		e.hazards |= runsUnseen
	}
	if callsPgquorumCommand(w) {
		e.hazards |= runsCommand
	}
}

// unquoteAll returns the values of a statement's literals. The scanner takes one with a doubled quote for two.
func unquoteAll(m maskedText) (values []string) {
	pieces := strings.Split(m.text, "'") // text, number, text, and so on
	for i, literal := range m.literals {
		if i > 0 && pieces[2*i] == "" {
			values[len(values)-1] += "'" + unquote(literal)
		} else {
			values = append(values, unquote(literal))
		}
	}
	return values
}

func unquote(literal string) string {
	if !strings.HasPrefix(literal, "$") {
		return strings.Trim(literal, "'")
	}
	tag := strings.IndexByte(literal[1:], '$') + 2
	return literal[tag : len(literal)-tag]
}
