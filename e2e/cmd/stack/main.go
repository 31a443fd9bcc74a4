// SPDX-License-Identifier: Apache-2.0

// Command stack is what the Makefile's verbs call: up, down, status, logs and kill-primary on the shipped compose file.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

const usage = "usage: stack up | down | destroy | status | logs | kill-primary"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Stdout, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, out io.Writer, args []string) error {
	verbs := map[string]func(context.Context, io.Writer, *stack.Stack) error{
		"up": up, "status": status, "logs": logs, "kill-primary": killPrimary,
		"down":    func(ctx context.Context, _ io.Writer, s *stack.Stack) error { return s.Down(ctx, false) },
		"destroy": func(ctx context.Context, _ io.Writer, s *stack.Stack) error { return s.Down(ctx, true) },
	}
	if len(args) != 1 || verbs[args[0]] == nil {
		return errors.New(usage)
	}
	s, err := stack.New(ctx, stack.Options{Image: os.Getenv("PGQUORUM_IMAGE")})
	if err != nil {
		return err
	}
	return verbs[args[0]](ctx, out, s)
}

func up(ctx context.Context, out io.Writer, s *stack.Stack) error {
	fmt.Fprintln(out, "starting pg1, pg2 and pg3, and the gateway db")
	if err := s.Up(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	p := newProgress(out)
	st, err := s.WaitRedundant(ctx, p.report)
	if err != nil {
		fmt.Fprintln(out, tail(s.Logs(context.WithoutCancel(ctx)), 60))
		return err
	}
	if err := s.CheckPassword(ctx); err != nil {
		return err
	}
	fmt.Fprintf(out, "\nthree nodes replicate after %s; the primary is %s\n\n", p.elapsed(), st.Primary)
	return printConnections(out, s)
}

// printConnections prints connection strings that can be pasted.
func printConnections(out io.Writer, s *stack.Stack) error {
	rw, err := s.Address()
	if err != nil {
		return err
	}
	ro, err := s.ReadAddress()
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "connect here, it always leads to the primary:\n  psql '%s'\nto read from a standby:\n  psql '%s'\nto reach one node, whatever it is:\n", rw, ro)
	for _, n := range s.Nodes() {
		dsn, err := s.NodeDSN(n)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "  psql '%s'  # %s\n", dsn, n)
	}
	fmt.Fprintf(out, "\nnext: make status, make kill-primary, make down\nwith Compose itself, in the directory compose: docker compose -p %s ps\n", s.Project())
	return nil
}

// status prints `pgquorum status` of the first node that answers. A non-zero exit code becomes an error.
func status(ctx context.Context, out io.Writer, s *stack.Stack) error {
	var errs []error
	for _, n := range s.Nodes() {
		c, err := s.Container(ctx, n)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		res, err := c.Exec(ctx, "pgquorum", "status")
		if err == nil && res.Stdout != "" {
			fmt.Fprint(out, res.Stdout)
			if res.Code != 0 {
				return fmt.Errorf("status of %s: exit code %d", n, res.Code)
			}
			return nil
		}
		errs = append(errs, err, fmt.Errorf("ask %s: exit code %d %s", n, res.Code, strings.TrimSpace(res.Stderr)))
	}
	return errors.Join(errs...)
}

func logs(ctx context.Context, out io.Writer, s *stack.Stack) error {
	_, err := io.WriteString(out, s.Logs(ctx))
	return err
}

// client is a writer of the demonstration.
type client struct {
	way string
	*ledger.Ledger
}

// startClients starts two writers: one through the gateway, and one with a multi-host string.
func startClients(ctx context.Context, s *stack.Stack) ([]client, error) {
	var all []client
	for _, c := range []struct {
		way string
		dsn func() (string, error)
	}{{"through the gateway", s.Address}, {"with a list of nodes", s.DSN}} {
		dsn, err := c.dsn()
		if err != nil {
			return all, err
		}
		l, err := ledger.Start(ctx, ledger.Options{DSN: dsn})
		if err != nil {
			return all, err
		}
		all = append(all, client{c.way, l})
	}
	return all, nil
}

// killPrimary is the failover demonstration: it kills the primary's container while clients write, and prints the
// result.
func killPrimary(ctx context.Context, out io.Writer, s *stack.Stack) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	if _, err := s.WaitRedundant(ctx, newProgress(out).report); err != nil {
		return err
	}
	if err := s.WaitGateway(ctx); err != nil {
		return err
	}
	primary, err := s.Primary(ctx)
	if err != nil {
		return err
	}
	c, err := s.Container(ctx, primary)
	if err != nil {
		return err
	}
	writers, err := startClients(ctx, s)
	defer func() {
		for _, w := range writers {
			w.Stop()
		}
	}()
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "two clients write a row every 10 ms each; the primary is %s\n", primary)
	if err := waitAcks(ctx, writers, 100); err != nil {
		return err
	}
	fmt.Fprintf(out, "killing %s (SIGKILL to every process in it)\n", primary)
	killed := time.Now()
	if err := errors.Join(c.Kill(ctx), waitAcks(ctx, writers, 100), c.Restart(ctx)); err != nil {
		return err
	}
	st, err := s.WaitRedundant(ctx, newProgress(out).report)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "\nthe new primary is %s; all nodes replicate again after %s\n\n", st.Primary, time.Since(killed).Round(time.Millisecond))
	return printResults(ctx, out, writers)
}

// waitAcks waits until each client has n more writes acknowledged.
func waitAcks(ctx context.Context, writers []client, n int) error {
	for _, w := range writers {
		for range n {
			if err := w.WaitAck(ctx); err != nil {
				return fmt.Errorf("%s: %w", w.way, err)
			}
		}
	}
	return nil
}

// printResults prints each client's outage, errors and lost rows.
func printResults(ctx context.Context, out io.Writer, writers []client) error {
	var errs []error
	fmt.Fprintf(out, "%-22s %9s %8s %14s %11s\n", "a client that connects", "outage", "errors", "rows written", "rows lost")
	for _, w := range writers {
		h := w.Stop()
		rep, err := w.Verify(ctx, h)
		if err != nil {
			return err
		}
		outage, from := h.Outage()
		fmt.Fprintf(out, "%-22s %6d ms %8d %14d %11d\n", w.way, outage.Milliseconds(), rep.Failed+rep.Unknown, rep.Acknowledged, len(rep.Lost))
		if os.Getenv("VERBOSE") != "" {
			fmt.Fprintf(out, "what it saw from its last row before the outage:\n%s", h.Timeline(from, from.Add(outage)))
		}
		errs = append(errs, rep.Err())
	}
	return errors.Join(errs...)
}

func tail(text string, n int) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// progress prints a state when it changes, with the seconds since the start.
type progress struct {
	out   io.Writer
	start time.Time
	last  string
}

func newProgress(out io.Writer) *progress { return &progress{out: out, start: time.Now()} }

func (p *progress) elapsed() time.Duration { return time.Since(p.start).Round(100 * time.Millisecond) }

func (p *progress) report(state string) {
	if state != p.last {
		fmt.Fprintf(p.out, "%6.1f s  %s\n", time.Since(p.start).Seconds(), state)
		p.last = state
	}
}
