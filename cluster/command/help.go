// SPDX-License-Identifier: Apache-2.0

package command

import (
	"cmp"
	"fmt"
	"strings"
)

// HelpText returns the output of --help.
func (s Spec) HelpText() string {
	var summary string
	if s.Help != "" {
		summary = strings.ToUpper(s.Help[:1]) + s.Help[1:] + ".\n\n"
	}
	return summary + s.Usage() + ExamplesText(len(s.Examples), s)
}

// Usage returns the synopsis and the list of flags.
func (s Spec) Usage() string {
	var positional, synopsis, list strings.Builder
	for _, p := range s.Positional() {
		word := p.Placeholder
		if p.List {
			word += "..."
		}
		if p.Missing == "" {
			word = "[" + word + "]"
		}
		positional.WriteString(word + " ")
	}
	synopsis.WriteString(strings.TrimSpace(string(s.Op) + " " + cmp.Or(s.Synopsis, positional.String())))
	for _, p := range s.Flags() {
		flag := strings.TrimSpace("--" + p.FlagName() + " " + p.Placeholder)
		synopsis.WriteString(" [" + flag + "]")
		if p.Default != "" {
			p.Help += " (default " + p.Default + ")"
		}
		fmt.Fprintf(&list, "  %s\n      %s\n", flag, p.Help)
		if p.Short != "" {
			fmt.Fprintf(&list, "  -%s  short for --%s\n", p.Short, p.FlagName())
		}
	}
	return "usage: pgquorum " + synopsis.String() + "\n" + list.String()
}

// ExamplesText returns the first examples of each command, under a heading.
func ExamplesText(first int, commands ...Spec) string {
	var b strings.Builder
	for _, s := range commands {
		for _, e := range s.Examples[:min(first, len(s.Examples))] {
			fmt.Fprintf(&b, "  pgquorum %s\n      %s\n", strings.TrimSpace(string(s.Op)+" "+e.Args), e.Does)
		}
	}
	if b.Len() == 0 {
		return ""
	}
	return "\nExamples:\n" + b.String()
}
