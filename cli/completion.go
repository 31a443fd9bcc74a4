// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// shells holds the completion script for each shell. The scripts call this program for candidates.
var shells = map[string]string{
	"bash": `_pgquorum() { mapfile -t COMPREPLY < <(pgquorum completion words "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null); }
complete -F _pgquorum pgquorum
`,
	"zsh": `_pgquorum() { compadd -- ${(f)"$(pgquorum completion words "${(@)words[2,CURRENT]}" 2>/dev/null)"} }
compdef _pgquorum pgquorum
`,
}

// Completion returns the completion command. It learns each command's flags from its --help; commands with a nil
// function complete by name only.
func Completion(commands map[string]func(context.Context, Call) int) func(context.Context, Call) int {
	return func(ctx context.Context, c Call) int {
		if len(c.Args) > 1 && c.Args[0] == "words" {
			for _, w := range c.completeWord(ctx, commands, c.Args[1:]) {
				fmt.Fprintln(c.Stdout, w)
			}
			return exitOK
		}
		if len(c.Args) != 1 || shells[c.Args[0]] == "" {
			fmt.Fprint(c.Stderr, "usage: pgquorum completion bash|zsh\nIn a shell of the container: source <(pgquorum completion bash)\n")
			return exitUsage
		}
		fmt.Fprint(c.Stdout, shells[c.Args[0]])
		return exitOK
	}
}

// flagName finds the flags in the text of --help, and the value that each takes.
var flagName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?m)^  (--[a-z-]+) ?(.*)`) })

// completeWord returns the completions of the last, unfinished word.
func (c Call) completeWord(ctx context.Context, commands map[string]func(context.Context, Call) int, typed []string) []string {
	namesOnly := len(typed) > 1 && typed[0] == "help"
	if namesOnly {
		typed = typed[1:]
	}
	last := typed[len(typed)-1]
	line := strings.Join(typed[:len(typed)-1], " ")
	var all []string
	for name, ask := range commands {
		switch {
		case line == "" || strings.HasPrefix(name, line+" "):
			all = append(all, strings.Fields(strings.TrimPrefix(name, line))[0])
		case namesOnly:
		case line == name && name == "completion":
			all = slices.AppendSeq(all, maps.Keys(shells))
		case ask != nil && (line == name || strings.HasPrefix(line, name+" ")):
			var b bytes.Buffer
			help := c
			help.Args, help.Help, help.Stdout = []string{"--help"}, "", &b
			ask(ctx, help)
			all = append(all, c.completeArguments(ctx, b.String(), typed[len(typed)-2], last)...)
		}
	}
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(w string) bool { return !strings.HasPrefix(w, last) })
}

// completeArguments returns a command's flags, or the values for an argument or a flag, according to its --help.
func (c Call) completeArguments(ctx context.Context, help, previous, last string) []string {
	usage, _, _ := strings.Cut(help, "\n")
	arguments, _, _ := strings.Cut(usage, "[--")
	var flags []string
	for _, f := range flagName().FindAllStringSubmatch(help, -1) {
		if flags = append(flags, f[1]); f[1] == previous && f[2] != "" {
			return c.completeValues(ctx, f[2])
		}
	}
	if strings.HasPrefix(last, "-") {
		return flags
	}
	return c.completeValues(ctx, arguments)
}

// completeValues returns the values for a placeholder. If the node does not answer, there are none.
func (c Call) completeValues(ctx context.Context, placeholder string) (all []string) {
	switch {
	case strings.Contains(placeholder, "NODE"):
		d, _ := c.client().status(ctx)
		for _, m := range d.Members {
			all = append(all, m.Name)
		}
	case strings.Contains(placeholder, "NAME"):
		config, _ := c.client().nodeConfig(ctx, "")
		for _, s := range config.Settings {
			all = append(all, s.Name)
		}
	case strings.Contains(placeholder, "VERSION"):
		versions, _ := c.client().configHistory(ctx)
		for _, v := range versions {
			all = append(all, strconv.FormatUint(v.Version, 10))
		}
	}
	return all
}
