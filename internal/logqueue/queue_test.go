// SPDX-License-Identifier: Apache-2.0

package logqueue

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// reader is the other end of a container's output.
type reader struct {
	bytesPerSecond int           // zero: any number
	resumed        chan struct{} // nil: it has never stalled
	got            strings.Builder
}

func (r *reader) Write(b []byte) (int, error) {
	if r.resumed != nil {
		<-r.resumed
	}
	if r.bytesPerSecond > 0 {
		time.Sleep(time.Duration(len(b)) * time.Second / time.Duration(r.bytesPerSecond))
	}
	return r.got.Write(b)
}

func numberedLines(from, to int) (text []byte) {
	for i := from; i < to; i++ {
		text = fmt.Appendf(text, "line %07d\n", i)
	}
	return text
}

// relayInPieces writes as the copy from a pipe does, without regard to the ends of lines.
func relayInPieces(w io.Writer, text []byte) {
	for piece := range slices.Chunk(text, 5000) {
		_, _ = w.Write(piece)
	}
}

// account checks that each of the numbered lines is in its place or is counted there, and returns how many are left out.
func account(t *testing.T, log string, lines int) (leftOut uint64) {
	t.Helper()
	next, wasCut := 0, false
	for line := range strings.Lines(log) {
		want, n := fmt.Sprintf("line %07d\n", next), 0
		_, err := fmt.Sscanf(line, "pgquorum: %d lines are left out here", &n)
		switch {
		case err == nil:
			next, leftOut, wasCut = next+n, leftOut+uint64(n), false
		case line == want && !wasCut:
			next++
		case !wasCut && strings.HasPrefix(want, strings.TrimSuffix(line, "...\n")):
			wasCut = true
		default:
			t.Fatalf("line %d is %q", next, line)
		}
	}
	if next != lines {
		t.Fatalf("%d of %d lines are accounted for", next, lines)
	}
	return leftOut
}

// A reader that is only slower than a flood gets all of it, and our own lines in between, up to the last one before an exit.
func TestSlowReaderLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &reader{bytesPerSecond: 400 << 10}
		q := New(r, r)
		stdout, stderr := q.Relays()
		var want bytes.Buffer
		for i := range 5 {
			relayInPieces(io.MultiWriter(stderr, &want), numberedLines(0, 50_000))
			fmt.Fprintln(io.MultiWriter(q, &want), "ours", i)
			_, _ = io.MultiWriter(stdout, &want).Write(numberedLines(0, 80_000))
			fmt.Fprintln(io.MultiWriter(q, &want), "ours again", i)
		}
		q.Flush()
		if r.got.String() != want.String() || q.Dropped() != (Dropped{}) {
			t.Errorf("got %d of %d bytes, or in another order; dropped: %+v", r.got.Len(), want.Len(), q.Dropped())
		}
	})
}

func TestStreamsStayApart(t *testing.T) {
	var out, errs strings.Builder
	q := New(&out, &errs)
	stdout, stderr := q.Relays()
	fmt.Fprint(stdout, "a")
	fmt.Fprintln(stderr, "b")
	fmt.Fprintln(q, "c")
	q.Flush()
	if out.String() != "a" || errs.String() != "b\nc\n" {
		t.Errorf("got %q and %q", out.String(), errs.String())
	}
}

// A stalled reader delays a program once, and an exit for some seconds. Afterwards the log is complete again.
func TestStalledReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &reader{resumed: make(chan struct{})}
		q := New(r, r)
		_, stderr := q.Relays()
		const lines = 200_000
		began, text := time.Now(), numberedLines(0, lines)
		inLine := len(text) - 5
		relayInPieces(stderr, text[:inLine])
		if took, d := time.Since(began), q.Dropped(); took != patience || d.Recent == 0 || d.Recent != d.Total || q.size > relayedLimit+maxPiece {
			t.Errorf("it took %s, dropped %+v, and holds %d bytes", took, d, q.size)
		}
		q.Flush()
		close(r.resumed)
		synctest.Wait()
		before := q.Dropped()
		r.bytesPerSecond = 1 << 20
		relayInPieces(stderr, append(text[inLine:], numberedLines(lines, 2*lines)...))
		q.Flush()
		want := Dropped{Total: before.Total + 1} // the line that was under way
		if leftOut := account(t, r.got.String(), 2*lines); leftOut != want.Total || q.Dropped() != want || before.Recent != 0 {
			t.Errorf("the log lacks %d lines; the counts were %+v, and are %+v", leftOut, before, q.Dropped())
		}
	})
}

// A reader that never stops, but takes next to nothing, does not set the pace either.
func TestTricklingReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &reader{bytesPerSecond: 20 << 10}
		q := New(r, r)
		_, stderr := q.Relays()
		const rounds, each = 60, 10_000
		var waited time.Duration
		for i := range rounds {
			began := time.Now()
			relayInPieces(stderr, numberedLines(i*each, (i+1)*each))
			waited += time.Since(began)
			time.Sleep(time.Second)
		}
		q.awaitDrained(time.Hour)
		if leftOut := account(t, r.got.String(), rounds*each); leftOut != q.Dropped().Total || waited > 2*patience {
			t.Errorf("it waited for %s; the log lacks %d lines, and the counts are %+v", waited, leftOut, q.Dropped())
		}
	})
}

func TestOwnLinesNeverWaitForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &reader{resumed: make(chan struct{})}
		q := New(r, r)
		const lines = 100_000
		began := time.Now()
		for line := range bytes.Lines(numberedLines(0, lines)) {
			_, _ = q.Write(line)
		}
		took := time.Since(began)
		close(r.resumed)
		q.Flush()
		if leftOut := account(t, r.got.String(), lines); took != ownWait || leftOut == 0 || leftOut != q.Dropped().Total {
			t.Errorf("it took %s; the log lacks %d lines, and the counts are %+v", took, leftOut, q.Dropped())
		}
	})
}
