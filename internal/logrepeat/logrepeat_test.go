// SPDX-License-Identifier: Apache-2.0

package logrepeat

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func newLog() (*slog.Logger, *Handler, *bytes.Buffer) {
	var out bytes.Buffer
	h := New(slog.NewJSONHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug}))
	return slog.New(h), h, &out
}

// expect checks how many lines were written, and how many records they stand for.
func expect(t *testing.T, out *bytes.Buffer, lines, records int) {
	t.Helper()
	gotLines, gotRecords := 0, 0
	for text := range bytes.Lines(out.Bytes()) {
		l := struct{ Repeated int }{1}
		if err := json.Unmarshal(text, &l); err != nil {
			t.Fatal(err)
		}
		gotLines, gotRecords = gotLines+1, gotRecords+l.Repeated
	}
	if gotLines != lines || gotRecords != records {
		t.Errorf("%d lines for %d records, want %d for %d", gotLines, gotRecords, lines, records)
	}
}

// TestRepeatsAreCounted: a flood costs one line per window, its end is reported unasked, and a later line is news again.
func TestRepeatsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, _, out := newLog()
		for range 800 { // 25 s
			log.Warn("task failed", "reason", "check_attach")
			time.Sleep(time.Second / 32)
		}
		synctest.Sleep(window)
		expect(t, out, burst+3, 800)
		log.Warn("task failed", "reason", "check_attach")
		expect(t, out, burst+4, 801)
	})
}

// TestDifferentLinesPass: only equal lines are counted, and never those for debugging.
func TestDifferentLinesPass(t *testing.T) {
	log, _, out := newLog()
	for i := range 2 * burst {
		log.Info("a", "peer", i)
		log.With("peer", i).Info("b")
		log.WithGroup(string(rune('a' + i))).Info("c")
		log.Log(t.Context(), slog.Level(i), "d")
		log.Debug("e")
	}
	expect(t, out, 10*burst, 10*burst)
}

// TestCountIsNeverLost: neither the bound on memory nor the exit of the program loses a count.
func TestCountIsNeverLost(t *testing.T) {
	log, h, out := newLog()
	const different = 3 * maxLines
	for i := range different {
		for range 20 {
			log.Warn("failed", "peer", i)
		}
	}
	if n := len(h.seen.lines); n > maxLines {
		t.Errorf("%d lines are remembered", n)
	}
	h.Flush()
	expect(t, out, different*(burst+1), different*20)
}

func TestConcurrentRepeats(t *testing.T) {
	log, h, out := newLog()
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			for range 100 {
				log.With("process", "gateway").Warn("failed")
			}
		})
	}
	all.Wait()
	h.Flush()
	expect(t, out, burst+1, 800)
}
