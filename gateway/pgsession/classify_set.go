// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

// The gateway repeats a session's SET statements on the next server. For that it has to know which setting each one
// changes, so that a later one replaces it, and what RESET, DISCARD and DEALLOCATE remove. Where it cannot be sure, or
// a repetition would not give the same state, the statement "pins" the session: that then ends with its server.

// setForm is one syntax of SET, RESET, DISCARD or DEALLOCATE.
type setForm struct {
	pattern  *regexp.Regexp
	effectOf func(name string) effect // name is the pattern's capture
}

// setForms are the syntaxes that the gateway tracks. The first match wins. A statement that matches none pins the
// session.
var setForms = sync.OnceValue(func() []setForm {
	const (
		set     = `set\s+(?:session\s+)?`
		setting = `([a-z_][\w.$]*|"[\w.$]+")`
	)
	of := func(pattern string, means func(string) effect) setForm {
		return setForm{regexp.MustCompile(`(?is)^(?:` + pattern + `)`), means}
	}
	is := func(e effect) func(string) effect { return func(string) effect { return e } }
	named := func(name string) effect { return effect{setting: strings.ToLower(strings.Trim(name, `"`))} }
	return []setForm{
		of(`set\s+(?:local|transaction|constraints)\s+[a-z_"]`, is(effect{})), // transaction-scoped
		of(`reset\s+all$`, is(effect{resets: resetSettings})),
		of(set+setting+`\s+from\s+current$`, func(name string) effect { // it may keep the value of a SET LOCAL
			return effect{pins: pinUncertainSetting, mayChange: named(name).setting}
		}),
		of(set+`xml\s+option\s`, is(effect{setting: "xmloption"})),
		of(set+setting+`(?:\s*=|\s+to[\s'"])`, named),
		of(`reset\s+`+setting+`$`, named),
		of(set+`role\s+[\w'"]`, is(effect{setting: "role"})),
		of(set+`session\s+authorization\s+[\w'"]|reset\s+session\s+authorization$`, is(effect{setting: "session_authorization"})),
		of(set+`time\s+zone\s|reset\s+time\s+zone$`, is(effect{setting: "timezone"})),
		of(set+`names\s+'`, is(effect{setting: "client_encoding"})),
		of(set+`schema\s+'`, is(effect{setting: "search_path"})),
		// It may set several parameters, so only an identical statement replaces it.
		of(`(set\s+session\s+characteristics\s+as\s+transaction[a-z\s,]+)$`, named),
		of(`discard\s+all$`, is(effect{resets: resetEverything})),
		of(`discard\s+(?:plans|sequences)$`, is(effect{discards: true})),
		of(`discard\s+(?:temp|temporary)$`, is(effect{discards: true, releases: pinTemporary, name: someObject})),
		of(`deallocate\s+(?:prepare\s+)?all$`, is(effect{resets: resetStatements, releases: pinPrepare})),
		of(`deallocate\s+(?:prepare\s+)?([a-z_][\w$]*)$`, func(name string) effect { return deallocation(strings.ToLower(name)) }),
		of(`deallocate\s+(?:prepare\s+)?"([^"]+)"$`, deallocation),
	}
})

func deallocation(name string) effect {
	return effect{resets: resetStatement, releases: pinPrepare, name: name}
}

// classifySet classifies SET, RESET, DISCARD and DEALLOCATE. body is the statement without comments, and w its words.
// pin is a reason for pinning that applies in any case.
func classifySet(w []string, body, text, pin string) effect {
	e := effect{pins: "an unusual form of " + strings.ToUpper(w[0])}
	for _, f := range setForms() {
		if found := f.pattern.FindStringSubmatch(body); found != nil {
			e = f.effectOf(found[len(found)-1])
			break
		}
	}
	if e.setting != "" {
		e.sql = text
	}
	// Any other word after synchronous_commit may be a value with which commits do not wait for standbys.
	lower := func(word string) bool {
		return !slices.Contains([]string{"to", "on", "remote_apply", "default", "true"}, word)
	}
	named := slices.Index(w, syncCommit)
	e.weakens = w[0] == "set" && named >= 0 && slices.ContainsFunc(w[named+1:], lower)
	// In search_path, pg_temp is harmless only as the last of several schemas. Elsewhere, a plain CREATE TABLE may
	// create a temporary table.
	if i := slices.Index(w, "pg_temp"); i > 0 && (pin == "" || pin == pinTemporary) {
		pin = ""
		if w[i-1] == "to" || w[i-1] == "schema" || w[i-1] == "search_path" || i < len(w)-1 { // see createsTemporary
			pin = pinTemporary
		}
	}
	if e.setting == "seed" { // repeating it would start the sequence of random numbers again
		pin = "setseed"
	}
	e.pins = strongerPin(pin, e.pins)
	return e
}
