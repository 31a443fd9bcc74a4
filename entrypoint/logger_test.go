// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bufio"
	"fmt"
	"io"
	"strconv"
	"testing"
	"time"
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
