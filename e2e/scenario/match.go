// SPDX-License-Identifier: Apache-2.0

package scenario

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// matcher matches a line against a pattern.
type matcher struct {
	p  *parser
	in []string
	at int
	s  Step
}

func (m *matcher) match(pattern string) string {
	head, tail, _ := strings.Cut(pattern, "[")
	if why := m.all(head); why != "" {
		return why
	}
	if tail != "" && m.at < len(m.in) {
		m.s.Optional = true
		if why := m.all(strings.TrimSuffix(tail, "]")); why != "" {
			return why
		}
	}
	if m.at < len(m.in) {
		return fmt.Sprintf("%q is an extra argument", m.in[m.at])
	}
	return ""
}

func (m *matcher) all(pattern string) string {
	for t := range strings.FieldsSeq(pattern) {
		if m.at == len(m.in) {
			return "missing " + t
		}
		if why := m.token(t, m.in[m.at]); why != "" {
			return why
		}
		m.at++
	}
	return ""
}

var (
	ruleForm = regexp.MustCompile(`^[A-Z][0-9]{3}$`)
	nameForm = regexp.MustCompile(`^[a-z][a-z0-9]*$`)
)

func (m *matcher) token(t, in string) (why string) {
	switch t {
	case "NODE", "NODES":
		m.s.Node, why = m.p.ref(in, t == "NODES", strings.HasPrefix(m.s.kind.pattern, "fault"))
	case "OTHER":
		m.s.Other, why = m.p.ref(in, false, false)
	case "NUMBER", "+NUMBER":
		digits, plus := strings.CutPrefix(in, "+")
		n, err := strconv.ParseUint(digits, 10, 63)
		if err != nil || plus != (t == "+NUMBER") {
			return fmt.Sprintf("%q is not a %s", in, strings.ToLower(t))
		}
		m.s.Number = n
	case "PERCENT":
		return m.bounded(in, 1, 90)
	case "RATE":
		return m.bounded(in, 1, 100000)
	case "BYTES":
		return m.bounded(in, 576, 1499)
	case "DURATION":
		d, err := time.ParseDuration(in)
		if err != nil || d <= 0 {
			return fmt.Sprintf("%q is not a duration such as 300ms or 5s", in)
		}
		m.s.Duration = d
	case "RULE":
		m.s.Name = in
		if !ruleForm.MatchString(in) {
			return fmt.Sprintf("%q is not a rule number (see docs/internals/rules.md)", in)
		}
	case "NAME":
		m.s.Name = in
		if !nameForm.MatchString(in) || m.p.isNodeName(in) {
			return fmt.Sprintf("%q is taken or invalid: choose a new name of lower-case letters and digits", in)
		}
	case "KIND", "COMMAND", "TEXT":
		m.s.Name = in
	case "STEP":
		return m.nestedStep()
	default:
		return m.literal(t, in)
	}
	return why
}

func (m *matcher) bounded(in string, low, high int) string {
	var n int
	why := number(&n, []string{in}, low, high)
	m.s.Number = uint64(n)
	return why
}

// nestedStep parses the rest of the line as a step.
func (m *matcher) nestedStep() string {
	then, why := m.p.find(m.in[m.at:])
	switch {
	case why != "":
		return why
	case !then.kind.acts || then.Then != nil:
		return fmt.Sprintf("%q is not an action that at can trigger", then.Text)
	case then.kind.only != "" && m.p.s.Only != then.kind.only:
		return fmt.Sprintf("%q is available only in %s", then.Text, then.kind.only)
	}
	m.s.Then = &then
	m.at = len(m.in) - 1
	return ""
}

func (m *matcher) literal(t, in string) string {
	choice := strings.Split(t, "|")
	if !slices.Contains(choice, in) {
		return fmt.Sprintf("%q is not %s", in, strings.Join(choice, " or "))
	}
	if len(choice) > 1 {
		m.s.Word = in
	}
	return ""
}

var roles = []string{"primary", "elected", "leader"}

// isNodeName reports whether name is, or could be, a reference to a node.
func (p *parser) isNodeName(name string) bool {
	_, isStandby := standby(name)
	return isStandby || name == "all" || slices.Contains(roles, name) || slices.Contains(p.names, name) || slices.Contains(p.nodes(), name)
}

func (p *parser) ref(in string, all, or bool) (Ref, string) {
	first, second, two := strings.Cut(in, "/")
	r := Ref{Name: first, Else: second}
	if p.isNodeName(first) && (first != "all" || all) && (!two || (or && first == "primary" && slices.Contains(p.nodes(), second))) {
		return r, ""
	}
	names := slices.Concat(p.nodes(), roles, []string{"standby1"}, p.names)
	if all {
		names = append(names, "all")
	}
	return r, fmt.Sprintf("%q is not a node: use one of %s, or define a name with let", in, strings.Join(names, ", "))
}
