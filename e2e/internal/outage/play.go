// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package outage

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/verdict"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

const (
	// hindsight is how long a look is kept. It covers an attempt of the client that hangs, and the next one.
	hindsight = 3 * attemptTimeout
	// longestFault ends a fault under which the client works and fails in turn, and so never comes to a conclusion.
	longestFault = 3 * time.Minute
	// recoveryTimeout includes the time for which the webhook holds back the end of a problem.
	recoveryTimeout = 4 * time.Minute
	logDirectory    = ".cache/lifecycle"
)

// Tally sums up the faults that have passed.
type Tally struct {
	Faults, Outages int           // an outage is a fault that stopped the client for a minute
	Length          time.Duration // with the recoveries
	// The longest times from a client's first failure until all verdicts were serious, and until the webhook had an alarm.
	ToVerdict, ToWebhook time.Duration
}

func (y Tally) String() string {
	return fmt.Sprintf("%d faults passed in %s; %d stopped the client for a minute; the verdict took up to %s, and the webhook %s",
		y.Faults, y.Length.Round(time.Second), y.Outages, y.ToVerdict.Round(time.Second), y.ToWebhook.Round(time.Second))
}

// Play plays each fault that chosen accepts once, as a subtest, until period ends. The seed orders them.
func (s *Site) Play(period context.Context, seed uint64, chosen func(name string) bool, tally *Tally) {
	order := schedule{seed: seed, done: map[string]bool{}, played: map[string]int{}}
	for period.Err() == nil && s.playNext(&order, chosen, tally) {
	}
}

// playNext reports whether it has played a fault, and the site is fit for another.
func (s *Site) playNext(order *schedule, chosen func(string) bool, tally *Tally) bool {
	all, err := s.faults(harness.Deadline(s.T, harness.HangTimeout)) // the last fault may have changed the roles
	if err != nil {
		s.T.Fatal(err)
	}
	for _, f := range order.sort(all) {
		order.done[f.name()] = true
		if !chosen(f.name()) {
			continue
		}
		hasRun, hasRecovered := false, false // go test's -run may leave it out
		s.T.Run(f.name(), func(t *testing.T) {
			hasRun = true
			hasRecovered = s.play(t, f, tally)
		})
		if hasRun {
			order.played[f.kind]++
			return hasRecovered
		}
	}
	return false
}

// schedule lets the kinds of faults take turns, since there are far more directories than ports.
type schedule struct {
	seed   uint64
	done   map[string]bool // by name
	played map[string]int  // by kind
}

// sort returns the faults that are not done, the next one first.
func (o *schedule) sort(all []fault) []fault {
	lot := func(f fault) []byte {
		sum := sha256.Sum256(fmt.Append(nil, o.seed, f.name()))
		return sum[:]
	}
	all = slices.DeleteFunc(all, func(f fault) bool { return o.done[f.name()] })
	slices.SortFunc(all, func(a, b fault) int {
		return cmp.Or(cmp.Compare(o.played[a.kind], o.played[b.kind]), slices.Compare(lot(a), lot(b)))
	})
	return all
}

// play applies a fault, judges, and ends the fault. It reports whether the cluster has recovered.
func (s *Site) play(t *testing.T, f fault, tally *Tally) (hasRecovered bool) {
	began := time.Now()
	s.victim = f.on.service
	story, err := s.endure(t, f)
	if errors.Is(err, errGone) {
		t.Log("not played:", err)
		return true
	}
	errCalm := s.awaitCalm(t)
	t.Logf("on %s: %s", f.on.service, story)
	err = errors.Join(err, errCalm)
	if err != nil {
		t.Error(err)
	}
	if t.Failed() {
		s.looks = nil // or the next fault would get the blame too
		t.Logf("the logs are in %s\nto repeat it: make e2e RUN='%s$'", s.saveLogs(f, began), t.Name())
		return errCalm == nil
	}
	tally.Faults++
	tally.Length += time.Since(began)
	if story.longestFailure >= alarmWithin {
		tally.Outages++
		tally.ToVerdict, tally.ToWebhook = max(tally.ToVerdict, story.toVerdict), max(tally.ToWebhook, story.toWebhook)
	}
	return true
}

// endure keeps a fault up until the evidence is conclusive.
func (s *Site) endure(t *testing.T, f fault) (story story, err error) {
	var later undoList
	defer func() {
		ctx, cancel := context.WithTimeout(context.Background(), harness.HangTimeout) // also after an interrupt
		defer cancel()
		err = errors.Join(append(later.run(ctx), err)...)
	}()
	err = f.apply(harness.Deadline(t, harness.HangTimeout), &later)
	if err != nil {
		return story, fmt.Errorf("the fault has missed: %w", err)
	}
	began := time.Now()
	err = s.watch(t, longestFault+time.Minute, func(e evidence) error {
		story.add(e)
		return harness.ErrorIf(!isConclusive(e, began) && e.now.Sub(began) < longestFault, "the evidence is not conclusive")
	})
	return story, err
}

// awaitCalm waits until nothing of a fault is left that could hide the next one.
func (s *Site) awaitCalm(t *testing.T) error {
	return s.watch(t, recoveryTimeout, func(e evidence) error {
		for _, a := range e.answers {
			if a.verdict.Level != verdict.Healthy {
				return fmt.Errorf("%s says: %s", a.node, a.verdict.Headline)
			}
		}
		return errors.Join(
			e.client.failure,
			harness.ErrorIf(e.client.since.IsZero(), "the client has not tried yet"),
			harness.ErrorIf(len(e.answers) < len(s.layout.Nodes), "a node does not answer"),
			harness.ErrorIf(len(e.alarms) > 0, fmt.Sprint("the webhook still has ", e.alarms)),
			harness.ErrorIf(e.now.Sub(e.lastAlive) >= aliveWithin, "no alive calls arrive"),
		)
	})
}

// watch judges the evidence again and again, until missing returns nil.
func (s *Site) watch(t *testing.T, timeout time.Duration, missing func(evidence) error) error {
	ctx := harness.Deadline(t, timeout)
	for {
		e := s.gather(ctx)
		s.looks = slices.DeleteFunc(append(s.looks, e), func(old evidence) bool { return e.now.Sub(old.now) > hindsight })
		lacks, wrong := missing(e), judge(s.looks)
		if wrong != nil && !t.Failed() { // once for each fault
			t.Error(wrong)
		}
		if lacks == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", context.Cause(ctx), lacks)
		case <-time.After(lookInterval):
		}
	}
}

func (s *Site) saveLogs(f fault, since time.Time) (file string) {
	file = filepath.Join(logDirectory, s.layout.Name+"-"+f.name()+".log")
	logs, _ := s.Try(fmt.Sprintf(`docker compose logs --no-color -t --since %d | grep -v '| *[^ ]* *$' | cut -c1-600 | sort -k3,3`, since.Unix()))
	err := errors.Join(os.MkdirAll(logDirectory, 0o755), os.WriteFile(file, []byte(logs), 0o644))
	if err != nil {
		s.T.Error(err)
	}
	return file
}

// story is what happened during a fault.
type story struct {
	longestFailure       time.Duration
	toVerdict, toWebhook time.Duration // how long the client had failed when each was last found unaware
	last                 evidence
}

func (y *story) add(e evidence) {
	y.last = e
	if !e.clientFails() {
		return
	}
	y.longestFailure = max(y.longestFailure, e.streakLength())
	if slices.ContainsFunc(e.answers, func(a answer) bool { return !a.isSerious() }) {
		y.toVerdict = max(y.toVerdict, e.streakLength())
	}
	if len(e.alarms) == 0 && len(e.answers) > 0 {
		y.toWebhook = max(y.toWebhook, e.streakLength())
	}
}

func (y story) String() string {
	text := fmt.Sprintf("the client failed for %s", y.longestFailure.Round(time.Second))
	if y.last.clientFails() {
		text += fmt.Sprintf(", the verdict took %s, the webhook %s for %v", y.toVerdict.Round(time.Second), y.toWebhook.Round(time.Second), y.last.alarms)
	}
	if len(y.last.answers) > 0 {
		text += "; " + y.last.answers[0].verdict.Headline
	}
	return text
}
