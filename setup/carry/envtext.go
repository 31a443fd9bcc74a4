// SPDX-License-Identifier: Apache-2.0

package carry

import (
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/setup/composefile"
	"github.com/pgquorum/pgquorum/setup/composetext"
)

// envText is a file of NAME=VALUE lines.
type envText struct {
	text       string
	statements []statement
}

// statement sets a variable. A quoted value may have several lines.
type statement struct {
	name       string
	value      string // as written, with its = and without a comment
	start, end int    // of its lines in the text
}

var (
	statementPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?m)^([ \t]*(?:export[ \t]+)?([\pL\pN_.\[\]-]+)[ \t]*` +
			`([=:][ \t]*(?:"(?:\\(?s:.)|[^"\\])*"|'(?:\\(?s:.)|[^'\\])*')|.*).*\n?)`)
	})
	// plainValueComment does not match after a quote, since a quoted value may have a # of its own.
	plainValueComment = regexp.MustCompile(`^([=:][ \t]*(?:[^"' \t].*?)??) #.*`)
)

func parseEnv(text string) envText {
	parsed := envText{text: text}
	for _, at := range statementPattern().FindAllStringSubmatchIndex(text, -1) {
		value := strings.TrimSpace(plainValueComment.ReplaceAllString(text[at[6]:at[7]], "$1"))
		parsed.statements = append(parsed.statements, statement{name: text[at[4]:at[5]], value: value, start: at[2], end: at[3]})
	}
	return parsed
}

// variableNames returns each name once, in the order of the texts.
func variableNames(texts ...envText) (names []string) {
	for _, t := range texts {
		for _, s := range t.statements {
			if !slices.Contains(names, s.name) {
				names = append(names, s.name)
			}
		}
	}
	return names
}

func (t envText) named(name string) []statement {
	return slices.DeleteFunc(slices.Clone(t.statements), func(s statement) bool { return s.name != name })
}

// value has all statements of a variable, because a later one may build on an earlier one.
func (t envText) value(name string) string {
	var values strings.Builder
	for _, s := range t.named(name) {
		values.WriteString(s.value + "\n")
	}
	return values.String()
}

// with returns the text in which a variable has the statements that it has in another, if any.
func (t envText) with(from envText, name string) envText {
	var lines strings.Builder
	for _, s := range from.named(name) {
		lines.WriteString(composetext.Terminated(from.text[s.start:s.end]))
	}
	text, at := t.text, t.offsetFor(from, name)
	for _, s := range slices.Backward(t.named(name)) {
		text, at = text[:s.start]+text[s.end:], s.start
	}
	return parseEnv(composetext.Terminated(text[:at]) + lines.String() + text[at:])
}

// offsetFor returns where a new variable goes. A value can refer only to earlier lines, so that is before those which follow it in
// the other text.
func (t envText) offsetFor(from envText, name string) int {
	names := variableNames(from)
	later := names[slices.Index(names, name)+1:]
	for _, s := range t.statements {
		if slices.Contains(later, s.name) {
			return s.start
		}
	}
	return len(t.text)
}

// meansTheSame asks Compose's own parser for the values of these variables.
func (t envText) meansTheSame(other envText, names []string) bool {
	values := func(t envText) (composefile.Variables, error) {
		return composefile.Variables{}.ReadEnvFile(func(string) ([]byte, error) { return []byte(t.text), nil }, "")
	}
	ours, err := values(t)
	theirs, otherErr := values(other)
	return err == nil && otherErr == nil && !slices.ContainsFunc(names, func(name string) bool { return ours[name] != theirs[name] })
}
