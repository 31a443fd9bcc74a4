// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// form is one way to write SET, RESET, DISCARD or DEALLOCATE.
type form struct {
	pattern *regexp.Regexp
	means   func(name string) effect // name is what the pattern has captured
}

// forms are all that the gateway follows. The first that fits counts. A statement that fits none binds its session: nothing is guessed.
var forms = sync.OnceValue(func() []form {
	const (
		set     = `set\s+(?:session\s+)?`
		setting = `([a-z_][\w.$]*|"[\w.$]+")`
	)
	of := func(pattern string, means func(string) effect) form {
		return form{regexp.MustCompile(`(?is)^(?:` + pattern + `)`), means}
	}
	is := func(e effect) func(string) effect { return func(string) effect { return e } }
	named := func(name string) effect { return effect{setting: strings.ToLower(strings.Trim(name, `"`))} }
	return []form{
		of(`set\s+(?:local|transaction|constraints)\s+[a-z_"]`, is(effect{})), // it ends with its transaction
		of(`reset\s+all$`, is(effect{forgets: settings})),
		of(set+setting+`(?:\s*=|\s+to[\s'"])`, named),
		of(`reset\s+`+setting+`$`, named),
		of(set+`role\s+[\w'"]`, is(effect{setting: "role"})),
		of(set+`session\s+authorization\s+[\w'"]|reset\s+session\s+authorization$`, is(effect{setting: "session_authorization"})),
		of(set+`time\s+zone\s|reset\s+time\s+zone$`, is(effect{setting: "timezone"})),
		of(set+`names\s+'`, is(effect{setting: "client_encoding"})),
		of(set+`schema\s+'`, is(effect{setting: "search_path"})),
		of(`(set\s+session\s+characteristics\s+as\s+transaction[a-z\s,]+)$`, named), // it may change several, so only the same text replaces it
		of(`discard\s+all$`, is(effect{forgets: everything})),
		of(`discard\s+(?:plans|sequences|temp|temporary)$`, is(effect{})),
		of(`deallocate\s+(?:prepare\s+)?all$`, is(effect{forgets: statements})),
		of(`deallocate\s+(?:prepare\s+)?([a-z_][\w$]*)$`, func(name string) effect { return effect{forgets: statement, name: strings.ToLower(name)} }),
		of(`deallocate\s+(?:prepare\s+)?"([^"]+)"$`, func(name string) effect { return effect{forgets: statement, name: name} }),
	}
})

// changes looks at a statement that changes its session. body is its text without comments, and w are the words of that. binds is
// what binds the session in any case.
func changes(w []string, body, text, binds string) effect {
	e := effect{binds: "an unusual form of " + strings.ToUpper(w[0])}
	for _, f := range forms() {
		if found := f.pattern.FindStringSubmatch(body); found != nil {
			e = f.means(found[len(found)-1])
			break
		}
	}
	if e.setting != "" {
		e.text = text
	}
	lower := func(word string) bool {
		return !slices.Contains([]string{"to", "on", "remote_apply", "default", "true"}, word)
	}
	if i := slices.Index(w, "synchronous_commit"); w[0] == "set" && i >= 0 && slices.ContainsFunc(w[i+1:], lower) {
		binds = "synchronous_commit" // what it commits may be lost with its server
	}
	if e.setting == "seed" {
		binds = "setseed"
	}
	e.binds = cmp.Or(binds, e.binds)
	return e
}
