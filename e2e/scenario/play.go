// SPDX-License-Identifier: Apache-2.0

package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// play is the state of a running scenario.
type play struct {
	w     World
	names map[string]string
	base  uint64 // the epoch that changes are counted from; zero: none yet
	armed bool   // a step waits for its window, or has just triggered
	log   func(string)
}

// Play runs a scenario. say receives each step before it runs, and any measurements.
func Play(ctx context.Context, s *Scenario, w World, say func(string)) error {
	p := &play{w: w, names: map[string]string{}, log: say}
	for _, step := range s.Steps {
		say(step.Text)
		err := p.step(ctx, step)
		switch {
		case err != nil && p.armed && ctx.Err() == nil:
			say("  failed, which is allowed before wait struck: " + err.Error())
		case err != nil:
			return &StepError{s.File, step, err}
		}
	}
	return nil
}

// StepError is a step that has failed.
type StepError struct {
	File string
	Step Step
	Err  error
}

func (e *StepError) Error() string {
	return fmt.Sprintf("%s:%d: %s: %v", e.File, e.Step.Line, e.Step.Text, e.Err)
}

func (e *StepError) Unwrap() error { return e.Err }

func (p *play) step(ctx context.Context, s Step) error {
	if s.kind.acts {
		if err := p.w.Mark(ctx); err != nil {
			return err
		}
	}
	return s.kind.call(ctx, p, s)
}

// arm makes a step wait for its window. Names from let are resolved now; elected and leader only when it triggers.
func (p *play) arm(ctx context.Context, s Step) error {
	then := *s.Then
	for _, r := range []*Ref{&then.Node, &then.Other} {
		if n := p.names[r.Name]; n != "" {
			r.Name = n
		}
	}
	p.armed = true
	return p.w.At(ctx, s.Word, func(ctx context.Context) error {
		p.log("  " + s.Word + ": " + then.Text)
		return then.kind.call(ctx, p, then)
	})
}

func (p *play) struck(ctx context.Context) error {
	missed, err := p.w.Struck(ctx)
	for _, m := range missed {
		p.log("  missed: " + m)
	}
	p.armed = false
	return err
}

// node resolves a reference to a node name.
func (p *play) node(ctx context.Context, r Ref) (string, error) {
	switch r.Name {
	case "":
		return "", nil
	case "primary":
		return p.w.Primary(ctx)
	case "elected":
		return p.w.Elected(ctx)
	case "leader":
		return p.w.Leader(ctx)
	}
	if i, ok := standby(r.Name); ok {
		primary, err := p.w.Primary(ctx)
		if err != nil {
			return "", fmt.Errorf("find %s: %w", r.Name, err)
		}
		rest := slices.DeleteFunc(p.w.Data(), func(n string) bool { return n == primary })
		if i > len(rest) {
			return "", fmt.Errorf("find %s: only %d data nodes besides %s", r.Name, len(rest), primary)
		}
		return rest[i-1], nil
	}
	if n := p.names[r.Name]; n != "" {
		return n, nil
	}
	return r.Name, nil
}

// standby is the number in standby1.
func standby(name string) (int, bool) {
	digits, ok := strings.CutPrefix(name, "standby")
	i, err := strconv.Atoi(digits)
	return i, ok && err == nil && i > 0 && i < 10 && len(digits) == 1
}

func (p *play) withNode(ctx context.Context, r Ref, do func(string) error) error {
	n, err := p.node(ctx, r)
	if err != nil {
		return err
	}
	return do(n)
}

// withNodes calls do with one node or, for "all", with none.
func (p *play) withNodes(ctx context.Context, r Ref, do func(...string) error) error {
	if r.Name == "all" {
		return do()
	}
	return p.withNode(ctx, r, func(n string) error { return do(n) })
}

func (p *play) cut(ctx context.Context, s Step) error {
	n, err := p.node(ctx, s.Node)
	if err != nil {
		return err
	}
	if !s.Optional {
		return p.w.Cut(ctx, s.Word, n)
	}
	o, err := p.node(ctx, s.Other)
	if err == nil && o == n {
		err = fmt.Errorf("both ends are %s", n)
	}
	if err != nil {
		return err
	}
	return p.w.Cut(ctx, s.Word, n, o)
}

func (p *play) strike(ctx context.Context, s Step) error {
	if s.Node.Else != "" {
		return p.w.Strike(ctx, s.Name, s.Node.Else, true, s.Number)
	}
	return p.withNode(ctx, s.Node, func(n string) error { return p.w.Strike(ctx, s.Name, n, false, s.Number) })
}

func (p *play) redundant(ctx context.Context) error {
	if err := p.w.Redundant(ctx); err != nil || p.base != 0 {
		return err
	}
	var err error
	p.base, err = p.w.Epoch(ctx)
	return err
}

func (p *play) epochs(ctx context.Context, s Step) error {
	e, err := p.w.Epoch(ctx)
	if err != nil {
		return err
	}
	was := p.base
	p.base = e
	if e == was+s.Number || (s.Optional && e > was+s.Number) {
		return nil
	}
	return fmt.Errorf("epoch %d after %d", e, was)
}

func (p *play) followed(ctx context.Context, s Step, want bool) error {
	node, err := p.node(ctx, s.Node)
	if err != nil {
		return err
	}
	n, err := p.w.Rule(ctx, s.Name, node)
	if err != nil || (n > 0) == want {
		return err
	}
	if want {
		return errors.New("the rule was not applied")
	}
	return fmt.Errorf("the rule was applied %d times", n)
}

func (p *play) outage(ctx context.Context, s Step) error {
	d, judge, err := p.w.Outage(ctx)
	switch {
	case err != nil:
		return err
	case !judge:
		p.log(fmt.Sprintf("  outage %s, not checked in real time", d.Round(time.Millisecond)))
	case d >= s.Duration:
		return fmt.Errorf("no write was acknowledged for %s", d.Round(time.Microsecond))
	}
	return nil
}
