// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Code can run a string as SQL: by EXECUTE, or by a function such as query_to_xml. This file finds out which command
// that is. It is known only if the code spells it out, apart from names and values that are quoted, and so cannot add
// any SQL. Every other command is "computed": it may come from an argument or a table, and do anything (PROTOCOL 16.25).
//
// All text here is in lower case, and its literals are masked by their numbers.

// What stands in a command for a name or a value that is only known when it runs.
const (
	someName  = "\x7f"
	someValue = "$0"
)

// queryArguments has the built-in functions that run a string, and which of their arguments that is.
var queryArguments = map[string]int{"query_to_xml": 0, "query_to_xml_and_xmlschema": 0, "ts_stat": 0, "ts_rewrite": 1}

func lazyPattern(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}

var (
	executePattern      = lazyPattern(`\bexecute\b\s*([\w$]*)`)
	afterCommandPattern = lazyPattern(`^\s*(?:$|(?:into|using|loop)\b)`)
	callPattern         = lazyPattern(`(\w+)"?\s*\(`)

	literalTermPattern = lazyPattern(`^(e?)((?:'\d+')+)`)
	nameTermPattern    = lazyPattern(`^(?:[\w$.]+\s*::\s*regclass|tg_table_name|tg_table_schema|tg_relname)\b`)
	callTermPattern    = lazyPattern(`^(?:pg_catalog\.)?(\w*)\s*\(`)
	textCastPattern    = lazyPattern(`^\s*::\s*text\b`)
	specifierPattern   = lazyPattern(`%(?:(\d+)\$)?(.?)`)

	// relationPattern matches the names that a list of columns may follow, and computedCallPattern any other before a parenthesis.
	relationPattern     = lazyPattern(`\b(?:into|table|exists|references|copy|view)\s+[\w".\x7f]+|\bcreate\s+(?:unique\s+)?index\b[^(]*`)
	computedCallPattern = lazyPattern(`\x7f[\w"]*\s*\(`)
)

// commandsRunBy returns the known commands that a statement runs as strings, and whether it also runs a computed one.
func commandsRunBy(m maskedText) (known []string, computed bool) {
	add := func(command string, ok bool) {
		if ok && callsOnlyVisibleNames(command, m) {
			known = append(known, command)
		} else {
			computed = true
		}
	}
	for _, at := range executePattern().FindAllStringSubmatchIndex(m.text, -1) {
		if slices.Contains(afterExecute, m.text[at[2]:at[3]]) {
			continue
		}
		command, rest, ok := m.concatenation(m.text[at[2]:])
		add(command, ok && afterCommandPattern().MatchString(rest))
	}
	for _, at := range callPattern().FindAllStringSubmatchIndex(m.text, -1) {
		name := m.text[at[2]:at[3]]
		position, runsString := queryArguments[name]
		if !runsString {
			continue
		}
		switch arguments := splitArguments(m.text[at[1]:]); {
		case name == "ts_rewrite" && len(arguments) == 3: // that form has no query
		case position < len(arguments):
			add(m.value(arguments[position]))
		default:
			computed = true
		}
	}
	return known, computed
}

// callsOnlyVisibleNames reports whether each call in a command also shows in the literals that it is made of. The catalog
// finds the routines that code calls by its text.
func callsOnlyVisibleNames(command string, m maskedText) bool {
	if computedCallPattern().MatchString(relationPattern().ReplaceAllString(command, "")) {
		return false
	}
	visible := callsIn([]byte(strings.Join(m.literals, ",")))
	return !slices.ContainsFunc(callsIn([]byte(command)), func(name nameHash) bool { return !slices.Contains(visible, name) })
}

// value returns the string that an expression yields, if it is known.
func (m maskedText) value(expression string) (string, bool) {
	value, rest, ok := m.concatenation(expression)
	return value, ok && rest == ""
}

// concatenation reads the terms at the start of text that || joins.
func (m maskedText) concatenation(text string) (value, rest string, ok bool) {
	for more := true; more; {
		var term string
		if term, text, ok = m.term(strings.TrimLeft(text, spaces)); !ok {
			return "", "", false
		}
		value += term
		text = text[len(textCastPattern().FindString(text)):]
		text, more = strings.CutPrefix(strings.TrimLeft(text, spaces), "||")
	}
	return value, text, true
}

// term reads the literal, quoted name or value, call of format, or expression in parentheses at the start of text.
func (m maskedText) term(text string) (value, rest string, ok bool) {
	if found := literalTermPattern().FindStringSubmatch(text); found != nil {
		value, ok = m.joinLiteral(found[2], found[1] == "e")
		return value, text[len(found[0]):], ok
	}
	if name := nameTermPattern().FindString(text); name != "" {
		return someName, text[len(name):], true
	}
	call := callTermPattern().FindStringSubmatch(text)
	if call == nil {
		return "", "", false
	}
	arguments := splitArguments(text[len(call[0]):])
	if arguments == nil {
		return "", "", false
	}
	switch call[1] {
	case "":
		value, ok = m.value(arguments[0])
	case "quote_ident":
		value, ok = someName, true
	case "quote_literal", "quote_nullable":
		value, ok = someValue, true
	case "format":
		value, ok = m.format(arguments)
	}
	return value, text[len(call[0])+len(strings.Join(arguments, ","))+len(")"):], ok
}

// joinLiteral returns the value of a literal, which has one more mask for each doubled quote. Escapes other than those of
// white space could spell anything.
func (m maskedText) joinLiteral(masks string, hasEscapes bool) (string, bool) {
	var pieces []string
	for number := range strings.SplitSeq(strings.Trim(masks, "'"), "''") {
		pieces = append(pieces, unquote(m.literal("'"+number+"'")))
	}
	value := strings.Join(pieces, "'")
	if !hasEscapes {
		return value, true
	}
	value = strings.NewReplacer(`\n`, "\n", `\r`, "\r", `\t`, "\t").Replace(value)
	return value, !strings.Contains(value, `\`)
}

// format returns the result of Postgres' function of that name.
func (m maskedText) format(arguments []string) (string, bool) {
	template, ok := m.value(arguments[0])
	position := 0 // of the argument that was used last
	value := specifierPattern().ReplaceAllStringFunc(template, func(specifier string) string {
		found := specifierPattern().FindStringSubmatch(specifier)
		if found[2] == "%" {
			return "%"
		}
		position++
		if n, err := strconv.Atoi(found[1]); err == nil {
			position = n
		}
		switch {
		case found[2] == "i":
			return someName
		case found[2] == "l":
			return someValue
		case found[2] == "s" && 0 < position && position < len(arguments):
			text, known := m.value(arguments[position])
			ok = ok && known
			return text
		}
		ok = false
		return ""
	})
	return value, ok
}
