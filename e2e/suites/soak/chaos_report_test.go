// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package soak

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// timelineEvent is something that happened, and where.
type timelineEvent struct {
	at        time.Time
	who, text string
}

var (
	// notableLine matches the log lines for the timeline: decisions with their rules, warnings, and fatal errors.
	notableLine = regexp.MustCompile(`rule=|level=(WARN|ERROR)| (WRN|ERR) |PANIC|FATAL:  (could not|terminating)`)
	colors      = regexp.MustCompile("\x1b\\[[0-9;]*m")
)

const maxTimelineLines = 250

// timeline merges the injected faults and the nodes' logs by time. It writes all of it to a file, and returns the end
// of the last round.
func (c *chaos) timeline() (string, error) {
	c.Mu.Lock()
	all := slices.Clone(c.events)
	c.Mu.Unlock()
	files, err := filepath.Glob(filepath.Join(c.dir, "*.log"))
	if err != nil {
		return "", err
	}
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			return "", err
		}
		node := strings.TrimSuffix(filepath.Base(f), ".log")
		for l := range strings.Lines(string(text)) {
			stamp, output, _ := strings.Cut(strings.TrimSpace(colors.ReplaceAllString(l, "")), " ")
			at, err := time.Parse(time.RFC3339Nano, stamp)
			if err == nil && notableLine.MatchString(output) {
				all = append(all, timelineEvent{at, node, output})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b timelineEvent) int { return a.at.Compare(b.at) })
	var whole, last []string
	for i, l := range all {
		if i > 0 && all[i-1].who == l.who && all[i-1].text == l.text {
			continue
		}
		text := fmt.Sprintf("%s  %-5s  %s", l.at.UTC().Format("15:04:05.000"), l.who, l.text)
		whole = append(whole, text)
		if l.at.After(c.began) {
			last = append(last, text)
		}
	}
	if n := len(last) - maxTimelineLines; n > 0 {
		last = append([]string{fmt.Sprintf("(%d lines before)", n)}, last[n:]...)
	}
	return strings.Join(last, "\n"), os.WriteFile(filepath.Join(c.dir, "story.txt"), []byte(strings.Join(whole, "\n")), 0o600)
}

// chaosStats are the totals for the progress line that is printed once a minute.
type chaosStats struct {
	mu       sync.Mutex
	began    time.Time
	now      *chaos
	clusters int
	rounds   int
	steps    map[string]int
	before   counts // of the clusters before this one
}

// counts are of one cluster or of several.
type counts struct{ rows, transfers, doubts, accesses, unsure, sums, commits, changes int }

func (a counts) plus(b counts) counts {
	return counts{a.rows + b.rows, a.transfers + b.transfers, a.doubts + b.doubts, a.accesses + b.accesses, a.unsure + b.unsure, a.sums + b.sums,
		a.commits + b.commits, a.changes + b.changes}
}

func newChaosStats() *chaosStats { return &chaosStats{began: time.Now(), steps: map[string]int{}} }

func (c *chaos) counts() counts {
	w := c.Watch.Counts()
	n := counts{c.Ledger.Snapshot().Count(ledger.Acknowledged), w.Transfers, w.Doubts, w.Accesses, w.Unsure, w.Sums, w.Commits, 0}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if e, err := c.Epoch(ctx); err == nil {
		c.changes.Store(int64(e) - 1)
	}
	n.changes = int(c.changes.Load())
	return n
}

// clusterStarted records a new cluster.
func (t *chaosStats) clusterStarted(c *chaos) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.now = c
	t.clusters++
}

// clusterEnded adds a finished cluster's counts.
func (t *chaosStats) clusterEnded(c *chaos) {
	n := c.counts()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.before, t.now = t.before.plus(n), nil
}

func (t *chaosStats) round() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rounds++
}

// faultVerbs are the first words of steps that inject a fault.
var faultVerbs = []string{"kill", "bounce", "stop", "freeze", "cut", "impair", "wipe", "restore", "drop", "block", "promote", "switchover", "missed", "abandoned"}

// step counts a fault. A step triggered in a protocol window is also counted under the window's name.
func (t *chaosStats) step(text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if window, then, ok := strings.Cut(strings.TrimSpace(text), ": "); ok && !strings.Contains(window, " ") {
		t.steps["("+window+")"]++
		text = then
	}
	f := strings.Fields(text)
	if len(f) > 0 && slices.Contains(faultVerbs, f[0]) {
		t.steps[f[0]]++
	}
}

func (t *chaosStats) String() string {
	t.mu.Lock()
	now := t.now
	t.mu.Unlock()
	var n counts
	if now != nil {
		n = now.counts()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	n = t.before.plus(n)
	var steps []string
	for _, k := range slices.Sorted(maps.Keys(t.steps)) {
		steps = append(steps, fmt.Sprintf("%s %d", k, t.steps[k]))
	}
	return fmt.Sprintf("%.2f h, %d clusters, %d rounds, %d changes of primary; %d rows, %d transfers, %d sums, %d uses of registers (%d sets unsure), %d commits in order, %d doubts answered; %s",
		time.Since(t.began).Hours(), t.clusters, t.rounds, n.changes, n.rows, n.transfers, n.sums, n.accesses, n.unsure, n.commits, n.doubts, strings.Join(steps, ", "))
}
