// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

// kind is what a statement does to its transaction.
type kind uint8

const (
	plain   kind = iota
	begins       // and nothing else, so that it can be repeated
	commits      // likewise
	rolls        // likewise
	unclear      // it may do any of these
)

// effect is what a statement does to its session, as far as its text shows. What functions do inside is invisible.
type effect struct {
	kind    kind
	binds   string // why the session cannot be moved after this; empty: it can
	setting string // the setting that it changes
	text    string // with which to change it again
	forgets forgets
	name    string // of the prepared statement that is forgotten
	back    bool   // it is unclear, but begins with ROLLBACK
	undoes  bool   // a part of the transaction
}

// forgets is what a statement takes back.
type forgets uint8

const (
	nothing forgets = iota
	settings
	statement
	statements
	everything
)

const beginMode = `(isolation\s+level\s+(serializable|repeatable\s+read|read\s+(un)?committed)|read\s+(only|write)|(not\s+)?deferrable)`

// The words after which a session has something that no other server has. Where a word counts only at the beginning of a statement, it
// is in firstWords.
var (
	anywhere = map[string]string{
		"setseed": "setseed", "currval": "currval", "lastval": "lastval", "pg_temp": "a temporary table",
		"pg_advisory_lock": "an advisory lock", "pg_advisory_lock_shared": "an advisory lock",
		"pg_try_advisory_lock": "an advisory lock", "pg_try_advisory_lock_shared": "an advisory lock",
		"dblink_connect": "dblink_connect", "dblink_connect_u": "dblink_connect", "pg_replication_origin_session_setup": "a replication origin",
	}
	firstWords = map[string]string{"listen": "LISTEN", "load": "LOAD", "do": "DO", "call": "CALL"}
	temporary  = []string{"temp", "temporary"}
	beforeTemp = []string{"into", "local", "global"}
	// afterExecute are the words after which EXECUTE runs nothing now, as in GRANT EXECUTE ON.
	afterExecute = []string{"on", "function", "procedure"}
	lasting      = []string{"LOAD", "setseed", "dblink_connect", "a replication origin", "synchronous_commit"} // not even DISCARD ALL takes them back
)

var (
	// beginText is a BEGIN that Postgres accepts. After one that it refuses, the next statement is committed by itself.
	beginText = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)^(begin(\s+(work|transaction))?|start\s+transaction)(\s+` + beginMode + `((\s*,\s*|\s+)` + beginMode + `)*)?$`)
	})
	endText = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(commit|end|rollback|abort)( work| transaction)?$`) })
	// localConfig is a call that changes a setting for the transaction only.
	localConfig = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)\bset_config\s*\((?:[^()']|'[^']*')*,\s*(true|'t'|'true')\s*\)`)
	})
	// jitConfig changes only how queries are planned.
	jitConfig = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)\bset_config\s*\(\s*'jit'\s*,\s*('\w+'|\$1)\s*,\s*false\s*\)`)
	})
	// configText is another way to say SET.
	configText = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)^select\s+(?:pg_catalog\.)?set_config\s*\(\s*'([a-z_][a-z0-9_.]*)'\s*,\s*'[\w/+:. -]*'\s*,\s*false\s*\)\s*$`)
	})
	// preparedText ends a transaction that was prepared earlier, and undoText a part of the open one.
	preparedText = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?i)^(commit|rollback)\s+prepared\s+'`) })
	undoText     = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)^(rollback|abort)(\s+(work|transaction))?\s+to\s`)
	})
)

// look finds out what a text does. If in doubt it says more than there is.
func look(text string) []effect {
	parts, ok := split(text)
	if !ok {
		return []effect{{kind: unclear, binds: "a text in which the gateway cannot tell where statements end"}}
	}
	all := make([]effect, max(len(parts), 1))
	for i, p := range parts {
		if all[i] = lookAt(p.text, p.bare); len(parts) > 1 && all[i].kind != plain {
			all[i].kind = unclear // others stand beside it
		}
		if all[i].kind == unclear {
			first := words(p.bare)[0]
			all[i].back = first == "rollback" || first == "abort"
		}
	}
	return all
}

// lookAt looks at one statement. body is its text without comments.
func lookAt(text, body string) effect {
	w := words(body)
	if len(w) == 0 {
		return effect{}
	}
	if set := configText().FindStringSubmatch(body); set != nil && !slices.Contains([]string{"synchronous_commit", "seed"}, strings.ToLower(set[1])) &&
		!slices.Contains(w, "pg_temp") {
		return effect{setting: strings.ToLower(set[1]), text: text}
	}
	e := effect{binds: bound(body, w)}
	switch w[0] {
	case "begin", "start":
		if e.kind = unclear; beginText().MatchString(body) {
			e.kind = begins
		}
	case "commit", "end", "rollback", "abort":
		e = ends(w, body, e)
	case "prepare":
		if len(w) > 1 && w[1] == "transaction" { // it ends the transaction, whatever becomes of it
			e.kind = commits
		} else {
			e.binds = "PREPARE"
		}
	case "set", "reset", "discard", "deallocate":
		e = changes(w, body, text, e.binds)
	default:
		if orders(w) {
			e.kind = unclear
		}
	}
	return e
}

// orders reports whether a statement calls a function of pgquorum whose effect no rollback takes back. It must not be sent twice.
func orders(w []string) bool {
	for i, word := range w {
		if word == "store_put" || word == "store_delete" || i > 0 && w[i-1] == "pgquorum" && (word == "switchover" || word == "failover") {
			return true
		}
	}
	return false
}

// bound says what in the text binds a session to its server.
func bound(text string, w []string) string {
	if why := firstWords[w[0]]; why != "" {
		return why
	}
	if strings.Contains(text, `U&"`) || strings.Contains(text, `u&"`) {
		return "a name in Unicode escapes"
	}
	if slices.Contains(w, "set_config") && slices.Contains(w, "synchronous_commit") {
		return "synchronous_commit"
	}
	if slices.Contains(w, "set_config") && len(localConfig().FindAllString(text, -1))+len(jitConfig().FindAllString(text, -1)) != strings.Count(strings.ToLower(text), "set_config") {
		return "set_config"
	}
	for i, word := range w {
		if why := anywhere[word]; why != "" {
			return why
		}
		switch {
		case word == "pg_settings" && slices.Contains(w[:i], "update"):
			return word
		case slices.Contains(temporary, word) && (slices.Contains(w[:i], "create") || i > 0 && slices.Contains(beforeTemp, w[i-1])):
			return "a temporary table"
		case word == "hold" && w[0] == "declare" && w[i-1] != "without":
			return "a cursor WITH HOLD"
		case word == "execute" && (i == 0 || w[0] == "explain" || w[0] == "create") && !slices.Contains(afterExecute, strings.Join(w[i+1:min(i+2, len(w))], "")):
			return "EXECUTE" // of a statement that the protocol has prepared
		}
	}
	return ""
}

// ends looks at COMMIT and ROLLBACK.
func ends(w []string, body string, e effect) effect {
	e.kind = commits
	if w[0] == "rollback" || w[0] == "abort" {
		e.kind = rolls
	}
	switch {
	case endText().MatchString(strings.Join(w, " ")):
	case preparedText().MatchString(body):
		e.kind = plain
	case undoText().MatchString(body):
		e.kind, e.undoes = plain, true
	default:
		e.kind = unclear
	}
	return e
}

// words are those of a text, in small letters.
func words(text string) []string {
	return strings.FieldsFunc(strings.ToLower(text), func(r rune) bool {
		return r < 0x80 && r != '_' && r != '$' && (r < '0' || r > '9' && r < 'a' || r > 'z')
	})
}
