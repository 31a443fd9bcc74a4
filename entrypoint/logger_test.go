// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bufio"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/config"
)

// TestBlockedLogOutput: logging does not block. Queued lines come out in order, and dropped ones are counted.
func TestBlockedLogOutput(t *testing.T) {
	r, w := io.Pipe()
	q := &logQueue{out: w}
	const lines = 100_000
	for i := range lines {
		fmt.Fprintln(q, i)
	}
	go func() {
		q.flush(time.Minute)
		_ = w.Close()
	}()
	next, dropped := 0, 0
	for s := bufio.NewScanner(r); s.Scan(); {
		if _, err := fmt.Sscanf(s.Text(), "pgquorum: %d lines are left out", &dropped); err == nil {
			next += dropped
		} else if next++; s.Text() != strconv.Itoa(next-1) {
			t.Fatalf("line %d is %q", next-1, s.Text())
		}
	}
	if next != lines || dropped == 0 {
		t.Errorf("%d lines are accounted for, %d were left out", next, dropped)
	}
}

// TestLoggerCountsRepeats: in both formats, a flood of one line ends with its count.
func TestLoggerCountsRepeats(t *testing.T) {
	for format, want := range map[string]string{"text": "repeated=95", "json": `"repeated":95`} {
		var out strings.Builder
		log, flush := newLogger(config.Config{LogLevel: "info", LogFormat: format}, &out)
		for range 100 {
			log.Warn("task failed")
		}
		flush()
		if got := out.String(); strings.Count(got, "\n") != 6 || !strings.Contains(got, want) {
			t.Errorf("%s:\n%s", format, got)
		}
	}
}
