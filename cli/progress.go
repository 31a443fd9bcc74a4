// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// A switchover, an upgrade or a restart may take long, and the node answers only at the end. So the command polls the
// status meanwhile, and prints a line for each step that it sees there. If only the numbers of a step have changed, a
// terminal gets its last line replaced, and any other output a line now and then.

const (
	progressPoll = 200 * time.Millisecond
	// firstPoll begins a wait that ends by what the status shows, so that a short job does not seem longer than it is.
	firstPoll = progressPoll / 10
	// amountsEvery is how often new amounts get a line of their own, where they cannot replace the last one.
	amountsEvery = 5 * time.Second
)

// progressPrinter prints what a command is doing, when that changes.
type progressPrinter struct {
	w       io.Writer
	columns int // zero: w is not a terminal
	shown   string
	shownAt time.Time
}

func (c Call) progressPrinter() *progressPrinter {
	p := &progressPrinter{w: c.Stderr}
	_, p.columns, _ = terminal(c.Stderr)
	return p
}

// Progress returns a function that prints notes of progress, as the commands of this package do.
func (c Call) Progress() func(note string) {
	var mu sync.Mutex
	p := c.progressPrinter()
	return func(note string) {
		mu.Lock()
		defer mu.Unlock()
		p.show(note, time.Now())
	}
}

func (p *progressPrinter) show(text string, now time.Time) {
	const previousLine = "\x1b[A\r\x1b[K"
	switch sameStep := withoutAmounts(text) == withoutAmounts(p.shown); {
	case text == "" || text == p.shown:
		return
	case sameStep && len(p.shown) < p.columns: // it has not wrapped
		fmt.Fprint(p.w, previousLine)
	case sameStep && now.Sub(p.shownAt) < amountsEvery:
		return
	}
	fmt.Fprintln(p.w, text)
	p.shown, p.shownAt = text, now
}

// withoutAmounts cuts a text at the first word that is a number, as in "pg2: copying: 281 of 321 MB, 45 MB/s".
func withoutAmounts(text string) string {
	for i := range len(text) {
		if text[i] == ' ' && beginsWithDigit(text[i+1:]) {
			return text[:i]
		}
	}
	return text
}

// progress turns successive statuses into lines for the operator.
type progress func(status.Doc) []string

// progressOf returns the progress of a request, or nil if the status tells nothing about it.
func progressOf(r cluster.Request) progress {
	switch {
	case r.Cancel, r.At != 0, r.Finish:
		return nil
	case r.Op == cluster.OpSwitchover, r.Op == cluster.OpFailover:
		return func(d status.Doc) []string { return []string{switchoverPhase(d)} }
	case r.Op == cluster.OpUpgrade:
		return func(d status.Doc) []string { return []string{upgradePhase(d)} }
	case r.Op == cluster.OpRestore:
		return func(d status.Doc) []string { return []string{restorePhase(d)} }
	case r.Op == cluster.OpRestart:
		return new(restartProgress).observe
	}
	return nil
}

// follow prints the progress until stop is called. It skips a status that fails: the request's answer is what counts.
func (c Call) follow(ctx context.Context, observe progress) (stop func()) {
	if observe == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var polling sync.WaitGroup
	polling.Go(func() {
		node, printer := c.client(), c.progressPrinter()
		for poll.Sleep(ctx, progressPoll) {
			if d, err := node.status(ctx); err == nil {
				for _, text := range observe(d) {
					printer.show(text, time.Now())
				}
			}
		}
	})
	return func() {
		cancel()
		polling.Wait()
	}
}

// switchoverPhase describes how far a change of primary is, or returns "".
func switchoverPhase(d status.Doc) string {
	i := slices.IndexFunc(d.Members, func(m status.Member) bool { return m.Role == status.RolePrimary })
	switch {
	case d.Phase == string(cluster.PhaseElecting):
		return "electing the next primary"
	case i < 0:
		return ""
	case d.Switchover != "":
		return d.Members[i].Name + ": " + d.Switchover
	case d.Phase == string(cluster.PhasePromoting):
		return d.Members[i].Name + ": being promoted"
	case d.Members[i].State == status.StateAdmitting:
		return d.Members[i].Name + ": promoted, and waiting for standbys before it accepts clients"
	}
	return ""
}

// upgradePhase describes how far a major upgrade is, or returns "".
func upgradePhase(d status.Doc) string {
	phase := d.Progress
	if phase == "" {
		return switchoverPhase(d)
	}
	for _, m := range d.Members {
		if m.TaskNote != "" {
			phase += "; " + m.Name + ": " + m.TaskNote
		}
	}
	return phase
}

// restorePhase describes how far a restore is, or returns "".
func restorePhase(d status.Doc) string { return cmp.Or(d.Progress, switchoverPhase(d)) }

// memberNamed returns the node of a name. Of a replaced volume and its successor, it is the one that runs.
func memberNamed(d status.Doc, name string) status.Member {
	found := status.Member{Name: name, State: status.StateUnreachable}
	for _, m := range nodesOf(d) {
		if m.Name == name && !found.Linked {
			found = m
		}
	}
	return found
}

// restartProgress follows a rolling restart.
type restartProgress struct {
	begun bool // until then, the status describes an earlier one
	turns int  // that were announced
}

func (p *restartProgress) observe(d status.Doc) (lines []string) {
	r := d.Restart
	if r == nil || (!r.Running && !p.begun) {
		return nil
	}
	for _, name := range r.Turns[min(p.turns, len(r.Turns)):] {
		lines = append(lines, name+": its turn to restart Postgres")
	}
	p.begun, p.turns = true, len(r.Turns)
	if r.Running {
		lines = append(lines, restartPhase(d))
	}
	return lines
}

// restartPhase describes what the rolling restart in progress waits for, or returns "".
func restartPhase(d status.Doc) string {
	if phase := switchoverPhase(d); phase != "" {
		return phase
	}
	if turns := d.Restart.Turns; len(turns) > 0 {
		if m := memberNamed(d, turns[len(turns)-1]); m.State != status.StateServing && m.State != status.StateStreaming {
			return m.Name + ": " + cmp.Or(d.ProblemsOn(m.Name).Trouble().String(), m.State)
		}
	}
	if d.Rule == string(cluster.RuleRestartWaits) {
		return d.Decision
	}
	return ""
}

func beginsWithDigit(s string) bool { return s != "" && s[0] >= '0' && s[0] <= '9' }
