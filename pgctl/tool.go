// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/internal/pgctl/initdb"
	"github.com/pgquorum/pgquorum/pgctl/proc"
)

// toolSpec describes a run of a short-lived program.
type toolSpec struct {
	name   string // of Postgres' programs, unless it has a slash or path is set
	path   bool   // looked up in PATH
	dir    string // in which it runs; empty: /
	args   []string
	env    []string // nil: the server's
	input  string
	stdout func(line string) // each line, as it comes
	stderr func(line string) // each line or \r-ended progress report, as it comes
	passOn bool              // show its output as Postgres' own
}

// tool runs a program and returns its stdout, unless t.stdout consumes it. The error carries the end of its stderr.
func (p *Postgres) tool(ctx context.Context, t toolSpec) (string, error) {
	if t.env == nil {
		t.env = p.env
	}
	path := t.name
	if !t.path && !strings.Contains(path, "/") {
		program, of, err := p.program(path)
		if err != nil {
			return "", fmt.Errorf("run %s: %w", path, err)
		}
		path, t.env = program, of.In(t.env)
	}
	out, errs := &capture{max: 1 << 20}, &capture{max: 1 << 14, line: t.stderr}
	if t.stdout != nil { // who takes the lines needs nothing else
		out = &capture{line: t.stdout}
	}
	spec := proc.Spec{Path: path, Args: t.args, Env: t.env, Dir: cmp.Or(t.dir, "/"), Stdout: out, Stderr: errs, Setpgid: true}
	if t.input != "" {
		spec.Stdin = strings.NewReader(t.input)
	}
	if t.passOn {
		out.also, errs.also = p.opt.Stdout, p.opt.Stderr
	}
	name := filepath.Base(path)
	child, err := p.opt.Children.Start(spec)
	if err != nil {
		return "", fmt.Errorf("run %s: %w", name, err)
	}
	exit, err := child.Finish(ctx)
	if err != nil {
		return out.String(), fmt.Errorf("run %s: %w", name, err)
	}
	if !exit.OK() {
		return out.String(), &toolError{name: name, exit: exit, said: lastLines(errs.String())}
	}
	return out.String(), nil
}

// toolError means that a program failed. It carries the last lines of its stderr.
type toolError struct {
	name string
	exit proc.Exit
	said string
}

func (e *toolError) Error() string { return fmt.Sprintf("run %s: %v: %s", e.name, e.exit, e.said) }

// lastLines joins the last lines of a program's output.
func lastLines(s string) string {
	l := strings.Split(strings.TrimSpace(s), "\n")
	return strings.Join(l[max(0, len(l)-3):], "; ")
}

// capture retains the end of a program's output.
type capture struct {
	max  int
	also io.Writer
	line func(string)

	mu   sync.Mutex
	kept []byte
	part []byte
}

func (c *capture) Write(b []byte) (int, error) {
	if c.also != nil {
		_, _ = c.also.Write(b) // a full console must not end the program
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kept = append(c.kept, b...)
	if over := len(c.kept) - c.max; over > 0 {
		c.kept = append(c.kept[:0], c.kept[over:]...)
	}
	if c.line == nil {
		return len(b), nil
	}
	c.part = append(c.part, b...)
	for {
		i := bytes.IndexAny(c.part, "\r\n")
		if i < 0 {
			return len(b), nil
		}
		c.line(string(c.part[:i]))
		c.part = c.part[i+1:]
	}
}

func (c *capture) String() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return string(c.kept)
}

// named is the server's environment, with a passwd entry for our UID if it has none.
func (p *Postgres) named() []string {
	if p.opt.OSUser != "" {
		return p.env
	}
	return append(slices.Clone(p.env), initdb.Named(filepath.Join(p.opt.RunDir, "passwd"), durable.Replace)...)
}
