// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Finds the statements that may leave something on their server which the next one would lack: a temporary table, an
// advisory lock, a cursor WITH HOLD and the like. That "pins" the session, so that it ends with its server. Words are
// enough for a suspicion, because a wrong one costs at most a session. The reasons for a pin have three strengths:
//
//  1. A "hold" is dismissed if the client releases it, or if an "inspection" does not find it. That is the gateway's
//     own query for the session's state.
//  2. Others cannot be seen by an inspection, and last until DISCARD ALL.
//  3. Permanent ones last as long as the session.

// someObject is the name in an effect that releases something, which only an inspection can identify.
const someObject = "\x00"

// Words that create session state which no other server has.
var (
	pinningWords = map[string]string{
		"setseed": "setseed", "pg_temp": pinTemporary,
		"pg_advisory_lock": pinLock, "pg_advisory_lock_shared": pinLock, "pg_try_advisory_lock": pinLock, "pg_try_advisory_lock_shared": pinLock,
		"dblink_connect": "dblink_connect", "dblink_connect_u": "dblink_connect", "pg_replication_origin_session_setup": "a replication origin",
		"query_to_xml": pinQueryString, "query_to_xml_and_xmlschema": pinQueryString, "ts_stat": pinQueryString, "ts_rewrite": pinQueryString,
	}
	// These count only at the start of a statement.
	pinningCommands = map[string]string{"listen": pinListen, "load": "LOAD", "do": "DO", "call": "CALL"}
	temporary       = []string{"temp", "temporary"}
	beforeTemp      = []string{"into", "local", "global"}
	// afterExecute are the words before which EXECUTE runs nothing, as in GRANT EXECUTE ON.
	afterExecute = []string{"on", "function", "procedure"}
	unlockWords  = []string{"pg_advisory_unlock", "pg_advisory_unlock_shared", "pg_advisory_unlock_all"}
	// Not even DISCARD ALL undoes them.
	permanentPins = []string{pinUnseenCode, "LOAD", "setseed", "dblink_connect", "a replication origin"}
)

var (
	// objectPattern captures the name after a statement's first word, unless it is unusual.
	objectPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)^[a-z]+\s+(?:([a-z_][\w$]{0,62})|"([^"]{1,63})"|(\*))(?:$|[\s(])`)
	})
	unlockAllPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)^select\s+(pg_catalog\.)?pg_advisory_unlock_all\s*\(\s*\)$`)
	})
	// hiddenSettingPattern matches code that may change a setting which Postgres does not list.
	hiddenSettingPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)\bset_config\b|\b(re)?set\s+(session\s+)?("|%|'|seed\b|[\w$]+\s*\.)`)
	})
	setConfigCallPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?i)\bset_config"?\s*\(`) })
	settingNamePattern   = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-z_][\w.$]*$`) })
)

// maskedText is a statement whose string literals are replaced by their numbers, so that their content is not taken for
// SQL.
type maskedText struct {
	text     string
	literals []string // with their quotes; nil also if they could not be told apart
	sure     bool
}

func maskLiterals(body string) maskedText {
	var masked strings.Builder
	var literals []string
	for rest := body; rest != ""; {
		n, _ := scanToken(rest)
		switch {
		case n < 0:
			return maskedText{text: body}
		case rest[0] == '\'' || (rest[0] == '$' && n > 1):
			masked.WriteString("'" + strconv.Itoa(len(literals)) + "'")
			literals = append(literals, rest[:n])
		case rest[0] == '"': // it may name a function, but has no punctuation
			masked.WriteString(strings.NewReplacer("(", " ", ")", " ", ",", " ", "'", " ").Replace(rest[:n]))
		default:
			masked.WriteString(rest[:n])
		}
		rest = rest[n:]
	}
	return maskedText{masked.String(), literals, true}
}

// literal returns the literal that a mask stands for, or "" if it is none.
func (m maskedText) literal(mask string) string {
	if i, err := strconv.Atoi(strings.Trim(mask, "'")); err == nil && mask[0] == '\'' && i < len(m.literals) {
		return m.literals[i]
	}
	return ""
}

// constant returns an argument in lower case, without its quotes if it is one ordinary literal.
func (m maskedText) constant(argument string) (value string, quoted bool) {
	argument = strings.Trim(argument, spaces)
	if literal := m.literal(argument); strings.HasPrefix(literal, "'") {
		return strings.ToLower(unquote(literal)), true
	}
	return strings.ToLower(argument), false
}

// splitArguments returns the arguments of a call, given the masked text after its opening parenthesis.
func splitArguments(text string) (all []string) {
	from, depth := 0, 0
	for i := range len(text) {
		switch c := text[i]; {
		case c == '(' || c == '[':
			depth++
		case depth == 0 && (c == ',' || c == ')'):
			all, from = append(all, text[from:i]), i+1
			if c == ')' {
				return all
			}
		case c == ')' || c == ']':
			depth--
		}
	}
	return nil
}

// classifySetConfig finds what the calls of set_config in a statement may change beyond its transaction.
func classifySetConfig(m maskedText) (e effect) {
	// DISCARD ALL ends that pin, but not the doubt about earlier commits.
	unreadable := effect{pins: pinHiddenSetting, weakens: indexSyncCommit([]byte(m.text+strings.Join(m.literals, ""))) >= 0}
	if !m.sure {
		return unreadable
	}
	for _, at := range setConfigCallPattern().FindAllStringIndex(m.text, -1) {
		arguments := splitArguments(m.text[at[1]:])
		if len(arguments) != 3 {
			return unreadable
		}
		name, quoted := m.constant(arguments[0])
		local, _ := m.constant(arguments[2])
		e.weakens = e.weakens || name == syncCommit
		switch {
		case name == "seed":
			return effect{pins: "setseed"}
		case local == "true" || local == "t" || (quoted && name == "jit"): // jit affects only planning, and asyncpg sets it often
		case !quoted || !settingNamePattern().MatchString(name):
			e.pins = pinHiddenSetting
		default:
			e.pins, e.mayChange = strongerPin(e.pins, pinSetConfig), e.mayChange+" "+name
		}
	}
	return e
}

// strongerPin returns the reason that is harder to dismiss, or else the first one.
func strongerPin(a, b string) string {
	rank := func(why string) int {
		switch {
		case why == "":
			return 0
		case slices.Contains(inspectablePins, why):
			return 1
		case slices.Contains(permanentPins, why):
			return 3
		}
		return 2
	}
	if rank(b) > rank(a) {
		return b
	}
	return a
}

// classifyHolds finds what a statement may leave on its server, or release there. w are the words of m.
func classifyHolds(body string, m maskedText, w []string) (e effect) {
	if slices.Contains(w, "set_config") {
		e = classifySetConfig(m)
	}
	if strings.Contains(m.text, `U&"`) || strings.Contains(m.text, `u&"`) { // it could spell any of pinningWords
		e.pins = strongerPin(e.pins, "a name in Unicode escapes")
	}
	// inner is a reason that comes from within the statement, and not from its command.
	inner := strongerPin(e.pins, pinningWordOf(w))
	if w[0] == "do" || executesString(w) { // its literals are code
		inner = strongerPin(cmp.Or(pinningCommands[w[0]], inner), pinningWordOf(words(body)))
		inner = strongerPin(inner, pinOfCode(body))
	}
	switch w[0] {
	case "drop": // the session may have called it, and no later catalog will have it
		if len(w) > 1 && slices.Contains([]string{"function", "procedure", "routine"}, w[1]) {
			inner = strongerPin(inner, pinDroppedRoutine)
		}
	case "prepare": // EXECUTE would do what the words say, after any inspection
		if inner != "" {
			inner = strongerPin(inner, "PREPARE of a statement that changes the session")
		}
	case "explain", "create", "execute":
		if runsPrepared(w) {
			inner = strongerPin(inner, pinExecute)
		}
	}
	e.pins = strongerPin(inner, pinningCommands[w[0]])
	// The release of a named object dismisses its pin. So the name is noted only if there is no further reason to pin.
	if inner == "" || (w[0] == "execute" && inner == pinExecute && pinningWordOf(w) == "" && e.mayChange == "") {
		e = withObject(e, body, w)
	}
	return e
}

// pinOfCode returns why no inspection would find what the code in a statement's literals may leave, or "".
func pinOfCode(body string) string {
	var code routineEffects
	code.readBody(body, 0)
	switch {
	case code.has(runsUnseen):
		return pinUnseenCode
	case code.has(leavesUnlisted), len(code.settings) > 0, hiddenSettingPattern().MatchString(body):
		return pinHiddenSetting
	}
	return ""
}

// withObject adds the object that a statement acquires, releases or executes. It has no other reason to pin.
func withObject(e effect, body string, w []string) effect {
	switch w[0] {
	case "declare":
		if i := slices.Index(w, "hold"); i < 0 || w[i-1] == "without" {
			return e
		}
		e.pins = pinCursor
	case "prepare":
		e.pins = pinPrepare
	case "close":
		e.releases = pinCursor
	case "unlisten":
		e.releases = pinListen
	case "listen", "execute":
	case "drop":
		return effect{releases: pinTemporary, name: someObject}
	default:
		if unlockAllPattern().MatchString(body) {
			e.releases = pinLock
		} else if slices.ContainsFunc(w, func(word string) bool { return slices.Contains(unlockWords, word) }) {
			e.releases, e.name = pinLock, someObject
		}
		return e
	}
	switch found := objectPattern().FindStringSubmatch(body); {
	case found == nil && e.releases != "":
		e.name = someObject
	case found == nil, e.releases == pinCursor && strings.EqualFold(found[1], "all"):
	default:
		e.name = strings.ToLower(found[1]) + found[2]
	}
	return e
}

// pinningWordOf returns why the words of a statement pin its session, or "".
func pinningWordOf(w []string) (why string) {
	for i, word := range w {
		why = strongerPin(why, pinningWords[word])
		switch {
		case word == "pg_settings" && slices.Contains(w[:i], "update"):
			why = strongerPin(why, word)
		case slices.Contains(temporary, word) && (slices.Contains(w[:i], "create") || (i > 0 && slices.Contains(beforeTemp, w[i-1]))):
			why = strongerPin(why, pinTemporary)
		}
	}
	return why
}

func executesString(w []string) bool {
	return slices.ContainsFunc(w, func(word string) bool { return pinningWords[word] == pinQueryString })
}

// runsPrepared reports whether a statement has an EXECUTE. It may run anything that was prepared with Parse.
func runsPrepared(w []string) bool {
	for i, word := range w {
		if word == "execute" && (i+1 == len(w) || !slices.Contains(afterExecute, w[i+1])) {
			return true
		}
	}
	return false
}

// createsTemporary reports whether a search_path may make CREATE TABLE create a temporary one. Postgres' manual
// recommends pg_temp in the last place.
func createsTemporary(searchPath string) bool {
	w := words(searchPath)
	i := slices.Index(w, "pg_temp")
	return i == 0 || (i > 0 && i < len(w)-1)
}
