// SPDX-License-Identifier: Apache-2.0

package command

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// The command line of one command, read by its Spec. Flags and positional arguments may come in any order, and a value
// may be a negative number, as in `config set log_min_duration_statement -1`.

// ErrHelp means that a command line asks for help.
var ErrHelp = errors.New("help was requested")

// Parse reads the words after a command's name. Flags have one dash or two. Package flag cannot do this: it stops at the
// first positional argument, and takes the value -1 for a flag.
func (s Spec) Parse(words []string, now time.Time) (Args, error) {
	a := Args{}
	var positional []string
	literal := false // after "--", an unknown flag is a value
	for len(words) > 0 {
		word := words[0]
		words = words[1:]
		typed, _, _ := strings.Cut(word, "=")
		p, known := s.Flag(typed)
		var err error
		switch name := strings.TrimLeft(typed, "-"); {
		case word == "--": // the next word is a value, even if it is the name of a flag
			next := min(1, len(words))
			positional, words, literal = append(positional, words[:next]...), words[next:], true
		case known:
			words, err = a.addFlag(p, word, words, now)
		case name == typed || word == "-" || literal || (isNumber(word) && s.takesValues()):
			positional = append(positional, word)
		case name == "h" || name == "help":
			err = ErrHelp
		default:
			err = errors.New("flag provided but not defined: " + typed + s.flagHint(name))
		}
		if err != nil {
			return nil, err
		}
	}
	if err := s.addPositional(positional, a); err != nil {
		return nil, err
	}
	for _, p := range s.Params {
		if p.Default != "" && !a.Given(p) {
			v, _ := p.Kind.parse(p.Default) // TestSpecs checks it
			v.isDefault = true
			a[p.Name] = []value{v}
		}
	}
	return a, a.Require(s.Params)
}

// addFlag adds a flag, whose value may be the first of the following words. It returns the other words.
func (a Args) addFlag(p Param, word string, following []string, now time.Time) (rest []string, err error) {
	typed, text, attached := strings.Cut(word, "=")
	switch {
	case attached:
	case p.Kind == KindBool:
		text = "true"
	case len(following) == 0:
		return nil, errors.New("flag needs an argument: " + typed)
	default:
		text, following = following[0], following[1:]
	}
	if p.Kind == KindTime { // people may be less exact than programs
		var at time.Time
		at, err = parseWhen(text, now)
		a[p.Name] = []value{{text: text, number: at.UnixMilli()}}
	} else {
		err = a.Add(p, text)
	}
	if err != nil {
		return nil, fmt.Errorf("invalid value %q for flag %s: %w", text, typed, err)
	}
	return following, nil
}

func (s Spec) addPositional(words []string, a Args) error {
	if s.Words != nil {
		return s.Words(words, a)
	}
	params := s.Positional()
	for _, word := range words {
		if len(params) == 0 {
			return fmt.Errorf("unexpected argument %q", word)
		}
		if err := a.Add(params[0], word); err != nil {
			return err
		}
		if !params[0].List {
			params = params[1:]
		}
	}
	return nil
}

// Positional returns the parameters that are not flags.
func (s Spec) Positional() []Param {
	return slices.DeleteFunc(slices.Clone(s.Params), func(p Param) bool { return !p.Positional })
}

// Flags returns the other parameters, sorted by name.
func (s Spec) Flags() []Param {
	flags := slices.DeleteFunc(slices.Clone(s.Params), func(p Param) bool { return p.Positional })
	slices.SortFunc(flags, func(a, b Param) int { return strings.Compare(a.FlagName(), b.FlagName()) })
	return flags
}

// Flag returns the parameter that a word such as --json names.
func (s Spec) Flag(typed string) (Param, bool) {
	name := strings.TrimPrefix(strings.TrimPrefix(typed, "-"), "-")
	for _, p := range s.Flags() {
		if name != typed && name != "" && (name == p.FlagName() || name == p.Short) {
			return p, true
		}
	}
	return Param{}, false
}

// takesValues reports whether a negative number can be an argument, and not a mistyped flag.
func (s Spec) takesValues() bool { return s.Words != nil || len(s.Positional()) > 1 }

func isNumber(word string) bool {
	word = strings.TrimPrefix(word, "-")
	return word != "" && word[0] >= '0' && word[0] <= '9'
}

// flagHint names the equivalent of a flag that patronictl or kubectl has.
func (s Spec) flagHint(name string) string {
	switch {
	case name == "scheduled" && s.Has(drain):
		return "\nUse --at."
	case slices.Contains([]string{"format", "f", "output", "o"}, name) && s.Has(JSON):
		return "\nUse --json."
	case name == "candidate" && s.Has(mayLoseSlots):
		return "\nName the node as an argument."
	case name == "force":
		return "\nNo command asks for confirmation."
	}
	return ""
}
