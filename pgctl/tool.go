// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/initdb"
)

// toolSpec describes a run of a short-lived program.
type toolSpec struct {
	name       string // of Postgres' programs, unless it has a slash or searchPath is set
	searchPath bool   // looked up in PATH
	dir        string // working directory; empty: /
	args       []string
	env        []string // nil: the server's
	input      string
	stdout     func(line string) // each line, as it comes
	stderr     func(line string) // each line or \r-ended progress report, as it comes
	tee        bool              // also copy its output to Postgres' stdout and stderr
}

// runTool runs a program and returns its stdout, unless t.stdout consumes it. The error carries the end of its stderr.
func (p *Postgres) runTool(ctx context.Context, t toolSpec) (string, error) {
	if t.env == nil {
		t.env = p.env
	}
	path := t.name
	if !t.searchPath && !strings.Contains(path, "/") {
		program, of, err := p.findProgram(path)
		if err != nil {
			return "", fmt.Errorf("run %s: %w", path, err)
		}
		path, t.env = program, of.Environ(t.env)
	}
	out, errs := &outputBuffer{max: 1 << 20}, &outputBuffer{max: 1 << 14, line: t.stderr}
	if t.stdout != nil { // the callback consumes the output
		out = &outputBuffer{line: t.stdout}
	}
	spec := proc.Spec{Path: path, Args: t.args, Env: t.env, Dir: cmp.Or(t.dir, "/"), Stdout: out, Stderr: errs, Setpgid: true}
	if t.input != "" {
		spec.Stdin = strings.NewReader(t.input)
	}
	if t.tee {
		out.tee, errs.tee = p.opt.Stdout, p.opt.Stderr
	}
	name := filepath.Base(path)
	child, err := p.opt.Children.Start(spec)
	if err != nil {
		return "", fmt.Errorf("run %s: %w", name, err)
	}
	began := time.Now()
	exit, err := child.Finish(ctx)
	p.opt.Log.Debug("a program has ended", "name", name, "ms", time.Since(began).Milliseconds())
	if err != nil {
		return out.String(), fmt.Errorf("run %s: %w", name, err)
	}
	if !exit.OK() {
		return out.String(), &toolError{name: name, exit: exit, stderr: lastLines(errs.String())}
	}
	return out.String(), nil
}

// toolError means that a program failed. It carries the last lines of its stderr.
type toolError struct {
	name   string
	exit   proc.Exit
	stderr string
}

func (e *toolError) Error() string {
	return strings.TrimSuffix(fmt.Sprintf("run %s: %v: %s", e.name, e.exit, e.stderr), ": ")
}

// exitedByItself reports whether err is that of a program which has failed without being killed.
func exitedByItself(err error) bool {
	e, failed := errors.AsType[*toolError](err)
	return failed && e.exit.Signal == 0
}

// lastLines joins the last lines of a program's output.
func lastLines(s string) string {
	l := strings.Split(strings.TrimSpace(s), "\n")
	return strings.Join(l[max(0, len(l)-3):], "; ")
}

// outputBuffer retains the end of a program's output.
type outputBuffer struct {
	max  int
	tee  io.Writer
	line func(string)

	mu      sync.Mutex
	buf     []byte
	partial []byte
}

func (c *outputBuffer) Write(b []byte) (int, error) {
	if c.tee != nil {
		_, _ = c.tee.Write(b) // a full console must not terminate the program
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.buf = append(c.buf, b...)
	if over := len(c.buf) - c.max; over > 0 {
		c.buf = append(c.buf[:0], c.buf[over:]...)
	}
	if c.line == nil {
		return len(b), nil
	}
	c.partial = append(c.partial, b...)
	for {
		i := bytes.IndexAny(c.partial, "\r\n")
		if i < 0 {
			return len(b), nil
		}
		c.line(string(c.partial[:i]))
		c.partial = c.partial[i+1:]
	}
}

func (c *outputBuffer) String() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return string(c.buf)
}

// envWithUserName is the server's environment, with a passwd entry for our UID if it has none.
func (p *Postgres) envWithUserName() []string {
	if p.opt.OSUser != "" {
		return p.env
	}
	return append(slices.Clone(p.env), initdb.NSSWrapperEnv(filepath.Join(p.opt.RunDir, "passwd"), durable.Replace)...)
}
