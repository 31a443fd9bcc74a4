// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bytes"
	"context"
	"fmt"
	"regexp"
	"slices"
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

// flagName finds the flags in the text of --help.
var flagName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?m)^  --([a-z-]+)`) })

// completeWord returns the completions of the last, unfinished word.
func (c Call) completeWord(ctx context.Context, commands map[string]func(context.Context, Call) int, typed []string) []string {
	last := typed[len(typed)-1]
	line := strings.Join(typed[:len(typed)-1], " ")
	var all []string
	for name, ask := range commands {
		switch {
		case line == "" || strings.HasPrefix(name, line+" "):
			all = append(all, strings.Fields(strings.TrimPrefix(name, line))[0])
		case ask != nil && (line == name || strings.HasPrefix(line, name+" ")):
			var b bytes.Buffer
			help := c
			help.Args, help.Stdout = []string{"--help"}, &b
			ask(ctx, help)
			all = append(all, c.completeArguments(ctx, b.String(), strings.HasPrefix(last, "-"))...)
		}
	}
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(w string) bool { return !strings.HasPrefix(w, last) })
}

// completeArguments returns a command's flags or the node names, according to its --help.
func (c Call) completeArguments(ctx context.Context, help string, flags bool) (all []string) {
	usage, _, _ := strings.Cut(help, "\n")
	switch {
	case flags:
		for _, f := range flagName().FindAllStringSubmatch(help, -1) {
			all = append(all, "--"+f[1])
		}
	case strings.Contains(usage, "NODE"):
		d, _ := c.client().status(ctx) // without a status there are no names
		for _, m := range d.Members {
			all = append(all, m.Name)
		}
	}
	return all
}
