// SPDX-License-Identifier: Apache-2.0

// Command suite runs the stages of `make test` and `make test-slow`, counts their tests and prints the time of each. Its last line is
// "N passed, N failed, N skipped"; it exits with 1 when anything failed.
//
// Start with stages in stages.go. The arguments name a group, or stages.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// logDir keeps the whole output of each stage.
const logDir = ".cache/suite"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	total, err := run(ctx, os.Stdout, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(2)
	}
	fmt.Printf("%d passed, %d failed, %d skipped\n", total.passed, total.failed, total.skipped)
	if total.failed > 0 {
		os.Exit(1)
	}
}

// run runs the stages named, in order.
func run(ctx context.Context, out io.Writer, names []string) (counts, error) {
	var total counts
	if len(names) == 0 {
		return total, errors.New("name a group (quick, slow) or stages")
	}
	if len(names) == 1 && groups[names[0]] != nil {
		names = groups[names[0]]
	}
	for _, n := range names {
		if !slices.ContainsFunc(stages(), func(s stage) bool { return s.name == n }) {
			return total, fmt.Errorf("no stage is named %q", n)
		}
	}
	if err := os.MkdirAll(logDir, 0o755); err != nil {
		return total, fmt.Errorf("make the log directory: %w", err)
	}
	setSeed(ctx, out)
	start := time.Now()
	var summary, failures []string
	add := func(e ended) {
		total.add(e.counts)
		failures = append(failures, e.failures...)
		summary = append(summary, e.line)
	}
	p := player{noDocker: docker.Available(ctx)}
	made := make(chan ended, 1) // the images, which are mostly waited for, while the stages run that need none
	var said bytes.Buffer
	for _, s := range stages() {
		if !slices.Contains(names, s.name) {
			continue
		}
		if s.docker && !s.images { // it makes them
			go func() { made <- p.play(ctx, &said, s) }()
			p.images = made
			continue
		}
		if s.images && p.images != nil {
			e := <-p.images
			p.images, p.broken = nil, e.failed > 0
			_, _ = said.WriteTo(out)
			add(e)
		}
		add(p.play(ctx, out, s))
	}
	if p.images != nil {
		e := <-p.images
		_, _ = said.WriteTo(out)
		add(e)
	}
	fmt.Fprintf(out, "\n== summary, %s\n%s\n", time.Since(start).Round(time.Second), strings.Join(summary, "\n"))
	for _, f := range failures {
		fmt.Fprintf(out, "FAIL %s\n", f)
	}
	return total, nil
}

// player runs stages.
type player struct {
	noDocker error      // why containers cannot be had
	images   chan ended // nil: they are not being made
	broken   bool       // they could not be made: what needs them cannot run
}

// ended is a stage that has run.
type ended struct {
	counts
	failures []string
	line     string // for the summary
}

func (p *player) play(ctx context.Context, out io.Writer, s stage) ended {
	r := newReport(out)
	began := time.Now()
	fmt.Fprintf(out, "== %s: %s\n", s.name, s.what)
	switch {
	case s.docker && p.noDocker != nil:
		r.fail(s.name, fmt.Sprintf("did not run: containers cannot be had: %v", p.noDocker))
	case s.images && p.broken:
		r.fail(s.name, "did not run: the images could not be made")
	default:
		s.run(ctx, r)
	}
	r.finish(filepath.Join(logDir, s.name+".log"))
	line := fmt.Sprintf("   %-12s %8s  %s", s.name, time.Since(began).Round(100*time.Millisecond), r.counts)
	fmt.Fprintln(out, line)
	return ended{r.counts, r.failures, line}
}
