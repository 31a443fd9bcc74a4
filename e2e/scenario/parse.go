// SPDX-License-Identifier: Apache-2.0

package scenario

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Load reads every scenario of a directory, by name.
func Load(dir string) ([]*Scenario, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.txt"))
	if err != nil || len(files) == 0 {
		return nil, errors.Join(err, fmt.Errorf("load scenarios: there is no .txt file in %s", dir))
	}
	var all []*Scenario
	var bad []error
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			return nil, err
		}
		s, err := Parse(filepath.Base(f), string(text))
		all, bad = append(all, s), append(bad, err)
	}
	return all, errors.Join(bad...)
}

// parser reads one file. It continues after an error, to report all at once.
type parser struct {
	s     *Scenario
	line  int
	names []string // names defined by let
	bad   []error
	once  map[string]bool // header keywords seen so far
	did   bool            // an action has been read
	base  bool            // a step has waited for redundancy
	armed bool            // a step waits for its window
}

// Parse reads a scenario. Each error gives the file, the line, the offending text and the remedy.
func Parse(file, text string) (*Scenario, error) {
	p := &parser{s: &Scenario{File: file, Nodes: 3}, once: map[string]bool{}}
	for l := range strings.Lines(text) {
		p.line++
		fields, err := split(l)
		switch {
		case err != nil:
			p.fail(strings.TrimSpace(l), "%s", err)
		case len(fields) == 0:
		case headerParsers[fields[0]] != nil:
			p.head(strings.TrimSpace(l), fields)
		default:
			p.step(fields)
		}
	}
	p.checkFile()
	if len(p.bad) > 0 {
		return nil, errors.Join(p.bad...)
	}
	return p.s, nil
}

func (p *parser) fail(what, why string, args ...any) {
	p.bad = append(p.bad, fmt.Errorf("%s:%d: %s: %s", p.s.File, p.line, what, fmt.Sprintf(why, args...)))
}

// split cuts a line into words. Quotes hold words together; # begins a comment.
func split(line string) ([]string, error) {
	var out []string
	for {
		line = strings.TrimLeft(line, " \t\r\n")
		switch {
		case line == "" || line[0] == '#':
			return out, nil
		case line[0] == '"':
			in, rest, ok := strings.Cut(line[1:], `"`)
			if !ok {
				return nil, errors.New("unterminated quote: close or remove it")
			}
			out, line = append(out, in), rest
		default:
			n := strings.IndexAny(line, " \t\r\n")
			if n < 0 {
				n = len(line)
			}
			out, line = append(out, line[:n]), line[n:]
		}
	}
}

// join is the inverse of split.
func join(fields []string) string {
	out := slices.Clone(fields)
	for i, f := range out {
		if f == "" || strings.ContainsAny(f, " \t#") {
			out[i] = `"` + f + `"`
		}
	}
	return strings.Join(out, " ")
}

// headerParsers parse the header lines, by keyword.
var headerParsers = map[string]func(*parser, string, []string) string{
	"about": func(p *parser, rest string, _ []string) string { p.s.About = rest; return requireText(rest) },
	"found": func(p *parser, rest string, _ []string) string {
		p.s.Found = append(p.s.Found, rest)
		return requireText(rest)
	},
	"nodes": func(p *parser, _ string, args []string) string { return number(&p.s.Nodes, args, 1, 9) },
	"witness": func(p *parser, _ string, args []string) string {
		return number(&p.s.Witness, args, 1, 1)
	},
	"noise":     func(p *parser, rest string, _ []string) string { p.s.Noise = true; return requireNoText(rest) },
	"quick":     func(p *parser, rest string, _ []string) string { p.s.Quick = true; return requireNoText(rest) },
	"lifecycle": (*parser).lifecycle,
	"set":       (*parser).setting,
	"only":      (*parser).onlyIn,
	"catches": func(p *parser, rest string, _ []string) string {
		p.s.Catches = append(p.s.Catches, rest)
		return requireText(rest)
	},
	"open":  func(p *parser, rest string, _ []string) string { p.s.Open = rest; return requireText(rest) },
	"fails": func(p *parser, rest string, _ []string) string { p.s.Fails = rest; return requireText(rest) },
}

// repeatableHeaders may appear more than once.
var repeatableHeaders = []string{"found", "set", "catches"}

func requireText(rest string) string {
	if rest == "" {
		return "missing text: add it after the keyword"
	}
	return ""
}

func requireNoText(rest string) string {
	if rest != "" {
		return fmt.Sprintf("unexpected argument %q: remove it", rest)
	}
	return ""
}

func number(to *int, args []string, low, high int) string {
	if len(args) == 1 {
		if n, err := strconv.Atoi(args[0]); err == nil && n >= low && n <= high {
			*to = n
			return ""
		}
	}
	return fmt.Sprintf("%q is not a number from %d to %d", strings.Join(args, " "), low, high)
}

func (p *parser) head(line string, fields []string) {
	name := fields[0]
	rest, _, _ := strings.Cut(strings.TrimSpace(strings.TrimPrefix(line, name)), " #")
	rest = strings.TrimSpace(rest)
	if len(p.s.Steps) > 0 {
		p.fail(line, "header line after the first step: move it above line %d", p.s.Steps[0].Line)
		return
	}
	if p.once[name] && !slices.Contains(repeatableHeaders, name) {
		p.fail(line, "duplicate header line: remove one")
		return
	}
	p.once[name] = true
	if why := headerParsers[name](p, rest, fields[1:]); why != "" {
		p.fail(line, "%s", why)
	}
}

var assignment = regexp.MustCompile(`^(PGQUORUM_[A-Z_]+)=(\S+)$`)

// simSettings are the settings that the simulation supports.
var simSettings = []string{"PGQUORUM_DURABILITY", "PGQUORUM_LEASE", "PGQUORUM_MAX_LAG", "PGQUORUM_PRIORITY"}

func (p *parser) setting(rest string, args []string) string {
	var s Setting
	if len(args) == 2 {
		s.Node = args[0]
		args = args[1:]
	}
	if len(args) != 1 || assignment.FindStringSubmatch(args[0]) == nil {
		return fmt.Sprintf("%q is not a setting: write [NODE] PGQUORUM_NAME=value (docs/reference/configuration.md)", rest)
	}
	m := assignment.FindStringSubmatch(args[0])
	s.Name, s.Value = m[1], m[2]
	p.s.Settings = append(p.s.Settings, s)
	return ""
}

func (p *parser) onlyIn(rest string, _ []string) string {
	world, why, ok := strings.Cut(rest, ":")
	p.s.Only, p.s.Why = strings.TrimSpace(world), strings.TrimSpace(why)
	if !ok || p.s.Why == "" || (p.s.Only != Sim && p.s.Only != Containers) {
		return fmt.Sprintf("%q lacks a world or a reason: write only sim: REASON, or only containers: REASON", rest)
	}
	return ""
}

// checkFile validates the file as a whole.
func (p *parser) checkFile() {
	s := p.s
	p.line = max(p.line, 1)
	if s.About == "" {
		p.fail("the file", "missing description: begin with about TEXT")
	}
	if !slices.ContainsFunc(s.Steps, func(s Step) bool { return strings.HasPrefix(s.Text, "expect ") }) {
		p.fail("the file", "no expectation, so it cannot fail: add a step that begins with expect")
	}
	if p.armed {
		p.fail("the file", "no step waits for the last at to trigger: add wait struck after it")
	}
	names := p.nodes()
	for _, set := range s.Settings {
		if set.Node != "" && !slices.Contains(names, set.Node) {
			p.fail("set "+set.Node, "unknown node: the nodes are %s", strings.Join(names, ", "))
		}
		if s.Only != Containers && !slices.Contains(simSettings, set.Name) {
			p.fail("set "+set.Name, "the simulation does not support this setting: add only containers: REASON, or use one of %s", strings.Join(simSettings, ", "))
		}
	}
	if s.Only != Sim && (s.Nodes+s.Witness != 3 || (s.Witness != 0 && !s.Lifecycle) || s.Noise) {
		p.fail("the file", "%s and no noise: add only sim: REASON", threeOnly)
	}
	if s.Quick && s.Only == Sim {
		p.fail("quick", "it selects the scenario for containers, which conflicts with only sim: remove one")
	}
	if len(s.Catches) > 0 && s.Only == Containers {
		p.fail("catches", "it names a mutant of the simulation, which conflicts with only containers: remove one")
	}
}

func (p *parser) nodes() []string {
	var names []string
	for i := range p.s.Nodes + p.s.Witness {
		names = append(names, fmt.Sprintf("pg%d", i+1))
	}
	return names
}

func (p *parser) step(fields []string) {
	s, why := p.find(fields)
	if why != "" {
		p.fail(join(fields), "%s", why)
		return
	}
	p.add(s)
}

// find returns the step whose pattern matches a line. If none does, the longest partial matches explain the error.
func (p *parser) find(fields []string) (s Step, why string) {
	text := join(fields)
	var forms []string
	most := 0
	for i := range vocabulary {
		w := &vocabulary[i]
		m := matcher{p: p, in: fields, s: Step{Line: p.line, Text: text, kind: w}}
		wrong := m.match(w.pattern)
		switch {
		case wrong == "":
			return m.s, ""
		case m.at > most:
			why, forms, most = wrong, []string{w.pattern}, m.at
		case m.at == most:
			forms = append(forms, w.pattern)
		}
	}
	switch {
	case most == 0:
		var all []string
		for _, w := range vocabulary {
			first, _, _ := strings.Cut(w.pattern, " ")
			if !slices.Contains(all, first) {
				all = append(all, first)
			}
		}
		why = fmt.Sprintf("%q is not a step: begin with one of %s", fields[0], strings.Join(all, ", "))
	case len(forms) == 1:
		why += "; usage: " + forms[0]
	case most == len(fields):
		why = "incomplete step; usage: " + strings.Join(forms, "; ")
	default:
		why = fmt.Sprintf("%q matches no step; usage: %s", fields[most], strings.Join(forms, "; "))
	}
	return s, why
}

func (p *parser) add(s Step) {
	w := s.kind
	switch {
	case w.lifecycle && !p.s.Lifecycle:
		p.fail(s.Text, "available only in a lifecycle: add that line to the header")
	case w.only != "" && p.s.Only != w.only:
		p.fail(s.Text, "available only in %s (%s): add only %s: REASON to the header, or use another step", w.only, w.why, w.only)
	case strings.HasPrefix(w.pattern, "expect epoch") && !p.base:
		p.fail(s.Text, "no initial epoch: add wait redundant before this step")
	case strings.HasPrefix(w.pattern, "expect") && p.armed:
		p.fail(s.Text, "failures between at and wait struck are ignored: move this step after wait struck")
	case strings.HasPrefix(w.pattern, "outage") && !p.did:
		p.fail(s.Text, "no action to measure from: move this step after a fault")
	}
	if s.kind.pattern == "let NAME = NODE" {
		p.names = append(p.names, s.Name)
	}
	p.armed = s.Then != nil || (p.armed && w.pattern != "wait struck")
	p.did = p.did || w.acts
	p.base = p.base || w.pattern == "wait redundant"
	p.s.Steps = append(p.s.Steps, s)
}
