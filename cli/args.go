// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// Help formats the text of --help from a command's summary and usage.
func Help(does, usage string) string {
	if does != "" {
		does = sentence(does) + "\n\n"
	}
	return does + "usage: pgquorum " + usage + "\n"
}

func sentence(text string) string { return strings.ToUpper(text[:1]) + text[1:] + "." }

// anyNumber of positional arguments. They may be negative numbers, as the values of settings are.
const anyNumber = -1

// parse parses the arguments, with flags before or after the positional ones. If done is true, the command must exit
// with code.
func (c Call) parse(usage string, most int, define func(*flag.FlagSet)) (rest []string, code int, done bool) {
	fs := flag.NewFlagSet("pgquorum", flag.ContinueOnError)
	fs.SetOutput(io.Discard)
	define(fs)
	args := c.Args
	for {
		err := fs.Parse(args)
		read := args[:len(args)-fs.NArg()]
		args = fs.Args()
		switch {
		case errors.Is(err, flag.ErrHelp):
			fmt.Fprint(c.Stdout, describeFlags(c.Help, usage, fs), c.Examples)
			return nil, exitOK, true
		case err == nil && len(args) == 0:
			return rest, exitOK, false
		case err == nil && len(rest) == most:
			err = fmt.Errorf("unexpected argument %q", args[0])
		case err == nil:
			rest, args = append(rest, args[0]), args[1:]
		case len(rest) != most && strings.Contains(err.Error(), "not defined: -") && len(read) > 0 && endsInValue(c.Args[:len(c.Args)-len(args)], most):
			rest, err = append(rest, read[len(read)-1]), nil
		default:
			err = flagError(err, read, fs)
		}
		if err != nil {
			fmt.Fprintf(c.Stderr, "pgquorum: %v\n%s", err, describeFlags("", usage, fs))
			return nil, exitUsage, true
		}
	}
}

// endsInValue reports whether the last argument, which is no known flag, is meant as a value despite its dash.
func endsInValue(read []string, most int) bool {
	takesValues := most == anyNumber || most > 1
	return slices.Contains(read, "--") || takesValues && isNegative(read[len(read)-1])
}

func isNegative(arg string) bool { return strings.HasPrefix(arg, "-") && beginsWithDigit(arg[1:]) }

func beginsWithDigit(s string) bool { return s != "" && s[0] >= '0' && s[0] <= '9' }

// describeFlags returns Help with the flags. The docs use two dashes for long flags, and package flag prints one.
func describeFlags(does, usage string, fs *flag.FlagSet) string {
	var b strings.Builder
	fs.SetOutput(&b)
	fs.PrintDefaults()
	list := strings.ReplaceAll("\n"+b.String(), "\n  -", "\n  --")
	fs.VisitAll(func(f *flag.Flag) {
		if len(f.Name) == 1 {
			list = strings.Replace(list, "\n  --"+f.Name+"\t", "\n  -"+f.Name+"\t", 1)
			return
		}
		value, _ := flag.UnquoteUsage(f)
		usage += " [" + strings.TrimSpace("--"+f.Name+" "+value) + "]"
	})
	return Help(does, usage) + list[1:]
}

// flagError spells the flag in an error of package flag as it was typed. It is among the last arguments that were read.
func flagError(err error, read []string, fs *flag.FlagSet) error {
	for _, arg := range slices.Backward(read) {
		typed, _, _ := strings.Cut(arg, "=")
		name := strings.TrimLeft(typed, "-")
		if name == typed {
			continue
		}
		if text, found := strings.CutSuffix(err.Error(), ": -"+name); found {
			return errors.New(text + ": " + typed + flagHint(name, fs))
		}
		if before, after, found := strings.Cut(err.Error(), " -"+name+": "); found {
			return errors.New(before + " " + typed + ": " + after)
		}
	}
	return err
}

// flagHint names the equivalent of a flag that patronictl or kubectl has.
func flagHint(name string, fs *flag.FlagSet) string {
	switch {
	case name == "scheduled" && fs.Lookup("at") != nil:
		return "\nUse --at."
	case slices.Contains([]string{"format", "f", "output", "o"}, name) && fs.Lookup("json") != nil:
		return "\nUse --json."
	case name == "candidate" && fs.Lookup("may-lose-slots") != nil:
		return "\nName the node as an argument."
	case name == "force":
		return "\nNo command asks for confirmation."
	}
	return ""
}

// usageError reports arguments that make no sense.
func (c Call) usageError(usage string, err error) int {
	fmt.Fprintf(c.Stderr, "pgquorum: %v\nusage: pgquorum %s\n", err, usage)
	return exitUsage
}

func jsonFlag(asJSON *bool) func(*flag.FlagSet) {
	return func(fs *flag.FlagSet) { fs.BoolVar(asJSON, "json", false, "print JSON, with stable fields") }
}

// errNoNodeName guards against an unset variable in a script: without a node, commands act on all of them.
var errNoNodeName = errors.New("the name of the node is empty")

func nodeFlag(fs *flag.FlagSet, node *cluster.NodeName, help string) {
	fs.Func("node", help, func(name string) error {
		if *node = cluster.NameOf(name); name == "" {
			return errNoNodeName
		}
		return nil
	})
}

// wasGiven reports whether a flag was on the command line.
func wasGiven(fs *flag.FlagSet, name string) (given bool) {
	fs.Visit(func(f *flag.Flag) { given = given || f.Name == name })
	return given
}

// WithJSONFlag returns a command whose only argument is --json.
func WithJSONFlag(name string, run func(ctx context.Context, asJSON bool) int) func(context.Context, Call) int {
	return func(ctx context.Context, c Call) int {
		var asJSON bool
		if _, code, done := c.parse(name, 0, jsonFlag(&asJSON)); done {
			return code
		}
		return run(ctx, asJSON)
	}
}
