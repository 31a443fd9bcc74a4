// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster/command"
)

// Tab completion. The shell's script knows no command: at each Tab it runs `pgquorum completion words` with the words
// typed so far, and offers the lines that this prints. So the candidates can include the names of the running cluster's
// nodes.

// shells holds the completion script for each shell. The scripts call this program for candidates.
var shells = map[string]string{
	"bash": `_pgquorum() { mapfile -t COMPREPLY < <(pgquorum completion words "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null); }
complete -F _pgquorum pgquorum
`,
	"zsh": `_pgquorum() { compadd -- ${(f)"$(pgquorum completion words "${(@)words[2,CURRENT]}" 2>/dev/null)"} }
compdef _pgquorum pgquorum
`,
}

func completion(ctx context.Context, c Call) int {
	return c.complete(ctx, append(command.All(), command.Spec{Op: "help"}))
}

// complete prints a shell's script, or the candidates that this script asks for.
func (c Call) complete(ctx context.Context, commands []command.Spec) int {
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

// completeWord returns the completions of the last, unfinished word.
func (c Call) completeWord(ctx context.Context, commands []command.Spec, typed []string) []string {
	namesOnly := len(typed) > 1 && typed[0] == "help"
	if namesOnly {
		typed = typed[1:]
	}
	last := typed[len(typed)-1]
	line := strings.Join(typed[:len(typed)-1], " ")
	var all []string
	for _, s := range commands {
		switch name := string(s.Op); {
		case line == "" || strings.HasPrefix(name, line+" "):
			all = append(all, strings.Fields(strings.TrimPrefix(name, line))[0])
		case namesOnly:
		case line == name && name == "completion":
			all = slices.AppendSeq(all, maps.Keys(shells))
		case line == name || strings.HasPrefix(line, name+" "):
			all = append(all, c.completeArguments(ctx, s, typed[len(typed)-2], last)...)
		}
	}
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(w string) bool { return !strings.HasPrefix(w, last) })
}

// completeArguments returns a command's flags, or the values for an argument or a flag.
func (c Call) completeArguments(ctx context.Context, s command.Spec, previous, last string) (all []string) {
	switch flag, found := s.Flag(previous); {
	case found && flag.Kind != command.KindBool:
		return c.completeValues(ctx, flag.Kind)
	case strings.HasPrefix(last, "-"):
		for _, p := range s.Flags() {
			all = append(all, "--"+p.FlagName())
		}
	case len(s.Positional()) > 0:
		return c.completeValues(ctx, s.Positional()[0].Kind)
	}
	return all
}

// completeValues returns the values of a kind. If the node does not answer, there are none.
func (c Call) completeValues(ctx context.Context, kind command.Kind) (all []string) {
	switch kind {
	case command.KindNode, command.KindAnyNode:
		d, _ := c.client().status(ctx)
		for _, m := range d.Members {
			all = append(all, m.Name)
		}
	case command.KindSetting:
		config, _ := c.client().nodeConfig(ctx, "")
		for _, s := range config.Settings {
			all = append(all, s.Name)
		}
	case command.KindVersion:
		versions, _ := c.client().configHistory(ctx)
		for _, v := range versions {
			all = append(all, strconv.FormatUint(v.Version, 10))
		}
	default:
	}
	return all
}
