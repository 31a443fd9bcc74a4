// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"
)

// Help formats the text of --help from a command's summary and usage.
func Help(does, usage string) string {
	if does != "" {
		does = sentence(does) + "\n\n"
	}
	return does + "usage: pgquorum " + usage + "\n"
}

func sentence(text string) string { return strings.ToUpper(text[:1]) + text[1:] + "." }

// parse parses the arguments, with flags before or after the positional ones. If done is true, the command must exit
// with code.
func (c Call) parse(usage string, most int, define func(*flag.FlagSet)) (rest []string, code int, done bool) {
	fs := flag.NewFlagSet("pgquorum", flag.ContinueOnError)
	fs.SetOutput(io.Discard)
	define(fs)
	fs.VisitAll(func(f *flag.Flag) {
		value, _ := flag.UnquoteUsage(f)
		usage += " [" + strings.TrimSpace("--"+f.Name+" "+value) + "]"
	})
	show := func(w io.Writer, does string) {
		fmt.Fprint(w, Help(does, usage))
		var b strings.Builder
		fs.SetOutput(&b)
		fs.PrintDefaults()
		// The docs use two dashes, and package flag prints one.
		fmt.Fprint(w, strings.ReplaceAll("\n"+b.String(), "\n  -", "\n  --")[1:])
	}
	args := c.Args
	for {
		err := fs.Parse(args)
		if errors.Is(err, flag.ErrHelp) {
			show(c.Stdout, c.Help)
			return nil, exitOK, true
		}
		if err == nil && fs.NArg() > 0 && len(rest) == most {
			err = fmt.Errorf("unexpected argument %q", fs.Arg(0))
		}
		if err != nil {
			fmt.Fprintf(c.Stderr, "pgquorum: %s\n", strings.NewReplacer("defined: -", "defined: --", "argument: -", "argument: --", "flag -", "flag --", " for -", " for --").Replace(err.Error()))
			show(c.Stderr, "")
			return nil, exitUsage, true
		}
		if fs.NArg() == 0 {
			return rest, exitOK, false
		}
		rest, args = append(rest, fs.Arg(0)), fs.Args()[1:]
	}
}
