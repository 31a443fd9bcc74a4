// SPDX-License-Identifier: Apache-2.0

package config

import (
	"fmt"
	"strings"
)

// Mistakes in the configuration are collected and reported together, each with its fix. Where the official Postgres
// image (the base image) refuses the same mistake, its text and exit code are kept, so that pgquorum can take that
// image's place.

// Exit codes of a configuration error.
const (
	exitOfficial = 1  // as the base image does for the same mistake
	exitConfig   = 78 // EX_CONFIG
)

// Problem is one configuration error.
type Problem struct {
	Variable string // or command line argument
	Value    string // as given, secrets masked; empty when there is none to show
	Rule     string // what is wrong
	Fix      string // what to do, unless the rule makes that obvious

	weak     bool // a secret is easy to guess
	official bool // the mistake has the text and the exit code of the base image
}

func (p Problem) String() string {
	if p.official {
		return "error: " + p.Rule
	}
	var b strings.Builder
	b.WriteString("error: " + p.Variable)
	if p.Value != "" {
		fmt.Fprintf(&b, "=%q", p.Value)
	}
	b.WriteString(": " + p.Rule)
	if p.Fix != "" {
		b.WriteString("\n  " + p.Fix)
	}
	return b.String()
}

// Error lists all problems of a configuration.
type Error struct{ Problems []Problem }

func (e *Error) Error() string {
	lines := make([]string, len(e.Problems))
	for i, p := range e.Problems {
		lines[i] = p.String()
	}
	return strings.Join(lines, "\n")
}

// ExitCode is the exit code for these mistakes: that of the base image if all of them are its own, otherwise
// EX_CONFIG.
func (e *Error) ExitCode() int {
	for _, p := range e.Problems {
		if !p.official {
			return exitConfig
		}
	}
	return exitOfficial
}

// Warning is a setting that works but is probably a mistake.
type Warning string
